package store_test

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/store"
	"dht/nodes/store/segment"
	"dht/nodes/store/storetest"
)

// layout describes a data directory. It has one text for each segment from 1 on, with one word for each line:
//
//	a=1         the key a has a value of version 1
//	a-1         a tombstone
//	a!1         a dropped line
//	a~1         an expired value
//	bulk        a long value that stays current, so that its segment is not worth a merge
//	junk        a very long value and the line that overwrites it, so that their segment is worth a merge
//	( and )     the lines around a transaction
//	merged:2:3  the header of a merge that covers the segments up to 2, and began while 3 was active
//	seal        the seal
//
// A line begins a batch unless it has the prefix "+". Before that may come what has happened to the line:
//
//	flip:       a bit is flipped
//	hole:       its first sector is unwritten
//	cut:        its second half is missing
//	lost:       it is missing
//
// Four words are not lines. "|" is the end that node.json records, "missing" removes the file, and "as:2" makes the
// lines those of segment 2. After "restart", offsets are taken from the damaged file.
type layout []string

// versionAt returns the version that a layout calls n.
func versionAt(n int64) events.Version { return events.LastAt(time.UnixMilli(n)) }

func segmentPath(n int) string { return filepath.Join("data", segment.Name(uint32(n))) }

// disk returns a disk with the directory.
func (l layout) disk(t *testing.T) *storetest.Disk {
	t.Helper()
	d := storetest.NewDisk()
	mustClose(t, openOn(t, d))
	must(d.Remove(firstSegment))
	metadata, _, _ := bytes.Cut(d.Content(ownerFile), []byte(`,"end":`))

	for i, text := range l {
		n := uint32(i + 1)
		b := segmentBuilder{header: segment.Header{Segment: n, Through: n}}
		for word := range strings.FieldsSeq(text) {
			if word == "|" {
				metadata = fmt.Appendf(metadata, `,"end":{"segment":%d,"bytes":%d}`, n, b.written)
				continue
			}
			b.add(word)
		}
		if !b.missing {
			d.SetContent(segmentPath(i+1), b.content)
		}
	}
	d.SetContent(ownerFile, append(metadata, "}\n"...))
	return d.Killed()
}

// segmentBuilder builds one segment of a layout.
type segmentBuilder struct {
	header  segment.Header
	content []byte
	written int64 // the size of content before any damage
	missing bool
}

func (b *segmentBuilder) add(word string) {
	switch fate, rest, _ := strings.Cut(word, ":"); fate {
	case "missing":
		b.missing = true
	case "restart":
		b.written = int64(len(b.content))
	case "as":
		_, err := fmt.Sscan(rest, &b.header.Segment)
		must(err)
		b.header.Through = b.header.Segment
	case "bulk":
		b.write("", fmt.Sprint("bulk", strings.Repeat("k", int(b.header.Segment)), "=1"), 2000)
	case "junk":
		b.write("", "junk=1", 20_000)
		b.write("", "junk=1", 1)
	case "flip", "hole", "cut", "lost":
		b.write(fate, rest, segment.Sector)
	default:
		b.write("", word, 1)
	}
}

// write appends a line, whose value, if any, has the given size.
func (b *segmentBuilder) write(fate, word string, size int) {
	l := b.line(word, size)
	raw := l.AppendTo(nil)
	b.written += int64(len(raw))
	switch fate {
	case "flip":
		raw[len(raw)/2] ^= 1
	case "hole":
		clear(raw[:segment.Sector-len(b.content)%segment.Sector])
	case "cut":
		raw = raw[:len(raw)/2]
	case "lost":
		raw = nil
	}
	b.content = append(b.content, raw...)
}

func (b *segmentBuilder) line(word string, size int) segment.Line {
	switch {
	case word == "seal":
		return segment.SealLine(b.written, b.header.Through)
	case word == "(":
		return segment.Line{Kind: segment.KindHeader, Header: b.header, Synced: b.written}
	case strings.HasPrefix(word, "merged"):
		_, err := fmt.Sscanf(word, "merged:%d:%d", &b.header.Through, &b.header.At)
		must(err)
		fallthrough
	case word == ")":
		return segment.Line{Kind: segment.KindHeader, Header: b.header, Synced: segment.NoOffset}
	}

	l := segment.Line{Synced: b.written}
	word, continues := strings.CutPrefix(word, "+")
	if continues {
		l.Synced = segment.NoOffset
	}
	last := len(word) - 1
	l.Record = events.Record{Key: []byte(word[:last-1]), Version: versionAt(int64(word[last] - '0'))}
	switch word[last-1] {
	case '-':
		l.Record.Deleted = true
	case '!':
		l.Kind = segment.KindDrop
	case '~':
		l.Record.Expires = 1
		fallthrough
	default:
		l.Record.Value = bytes.Repeat([]byte(word[last:]), size)
	}
	return l
}

// state describes the keys a, b and c in the words of a layout. An expired value counts as a tombstone, "a?" is a
// corrupt key, and an unknown key is left out.
func state(j *store.Journal) string {
	var words []string
	for _, key := range []string{"a", "b", "c"} {
		r, err := j.Get([]byte(key))
		n := int64(1)
		for n < 10 && versionAt(n) != r.Version {
			n++
		}
		switch {
		case errors.Is(err, events.ErrCorrupt):
			words = append(words, key+"?")
		case err != nil:
			words = append(words, err.Error())
		case r.Live(time.Now()) && string(r.Value) == fmt.Sprint(n):
			words = append(words, fmt.Sprint(key, "=", n))
		case r.Live(time.Now()):
			words = append(words, r.Version.String(), string(r.Value))
		case r.Known():
			words = append(words, fmt.Sprint(key, "-", n))
		}
	}
	return strings.Join(words, " ")
}

func wantState(t *testing.T, when string, j *store.Journal, want string) {
	t.Helper()
	if got := state(j); got != want {
		t.Fatalf("%s: got %q, want %q", when, got, want)
	}
}

type loadCase struct {
	name     string
	segments layout
	want     string
}

// check starts on the directory three times. Neither a write nor a restart may change what the first start has found.
func (c loadCase) check(t *testing.T) {
	d := c.segments.disk(t)
	h := storetest.NewHarness(t, nil)
	var written []events.Record
	for start := range 3 {
		j := open(t, "data", store.Options{FS: d, Memory: int64(start % 2)})
		wantState(t, fmt.Sprint("start ", start), j, c.want)

		h.Store = j
		written = append(written, h.Put(fmt.Sprint("later ", start), "v"))
		for _, r := range written {
			h.Want(r)
		}
		if start == 1 {
			mustClose(t, j)
		}
		d = d.Killed()
	}
}

// What a crash leaves is not damage. Only the unacknowledged end of the last batch is discarded.
func TestLoad_AfterCrash(t *testing.T) {
	for _, c := range []loadCase{
		{"writes after the recorded end", layout{"a=1 | b=2"}, "a=1 b=2"},
		{"half a line", layout{"a=1 | cut:a=2"}, "a=1"},
		{"half the first line of a segment", layout{"a=1 seal |", "cut:a=2"}, "a=1"},
		{"a hole in the last batch", layout{"a=1 | hole:a=2 +b=3"}, "a=1"},
		{"no segment after the seal", layout{"a=1 | seal"}, "a=1"},
		{"the recorded end was merged away", layout{"merged:2:3 a=1 seal", "missing a=1 b=2 |", "c=3"}, "a=1 c=3"},
		{"the inputs of a merge", layout{"merged:3:4 b=2 seal", "a=1 seal", "a=2 seal", "c=3"}, "b=2 c=3"},
		{"the last input of a merge", layout{"merged:3:4 b=2 seal", "missing", "a=2 seal", "c=3"}, "b=2 c=3"},

		{"a whole transaction", layout{"a=1 | ( +a=2 +b=3 )"}, "a=2 b=3"},
		{"a transaction without its end", layout{"a=1 | ( +a=2 +b=2"}, "a=1"},
		{"a transaction with a hole", layout{"a=1 ( +a=2 hole:+b=2 )"}, "a=1"},
		{"a second transaction without its end", layout{"( +a=1 +b=1 ) ( +a=2"}, "a=1 b=1"},

		// A release without transactions has loaded and served these records.
		{"an open transaction before a write", layout{"( +a=1 +b=2 c=3"}, "a=1 b=2 c=3"},
		{"an open transaction before another", layout{"( +a=1 +b=2 ( +c=3"}, "a=1 b=2"},
		{"an open transaction before the seal", layout{"( +a=1 +b=2 seal"}, "a=1 b=2"},
		{"an open transaction before a clean stop", layout{"( +a=1 +b=2 |"}, "a=1 b=2"},
	} {
		t.Run(c.name, c.check)
	}
}

// Damage may hide a write of any key, so exactly the keys with a record after the last damage can be read.
func TestLoad_Damage(t *testing.T) {
	for _, c := range []loadCase{
		{"a flipped bit in the last line", layout{"a=1 | flip:a=2"}, "a? b? c?"},
		{"two damaged lines", layout{"flip:c=1 a=2 flip:a=3 b=4"}, "a? b=4 c?"},
		{"two damaged segments", layout{"c=1 flip:c=2 a=2 seal", "flip:a=3 b=4"}, "a? b=4 c?"},
		{"damage in an earlier segment", layout{"a=1 flip:a=2 b=3 seal", "c=4"}, "a? b=3 c=4"},
		{"a hole before another batch", layout{"a=1 hole:a=2 b=3"}, "a? b=3 c?"},
		{"a hole before the recorded end", layout{"a=1 hole:a=2 +b=3 |"}, "a? b=3 c?"},
		{"a hole in a sealed segment", layout{"a=1 hole:a=2 +b=3 seal", "c=4"}, "a? b=3 c=4"},
		{"a damaged end of a transaction", layout{"a=1 ( +a=2 +b=2 flip:)"}, "a? b? c?"},

		{"half a line before the recorded end", layout{"a=1 cut:a=2 |"}, "a? b? c?"},
		{"half a line in an earlier segment", layout{"a=1 cut:a=2", "b=3"}, "a? b=3 c?"},
		{"no last line before the recorded end", layout{"a=1 lost:a=2 |"}, "a? b? c?"},
		{"no line between two batches", layout{"a=1 lost:a=2 b=3 |"}, "a? b=3 c?"},
		{"no line in two places", layout{"lost:c=1 a=1 lost:a=2 b=3"}, "a? b=3 c?"},
		{"no line before and after a restart", layout{"lost:c=1 b=1 restart a=2 lost:+a=3 |"}, "a? b? c?"},
		{"no line before the seal", layout{"a=1 lost:+a=2 seal", "b=3"}, "a? b=3 c?"},
		{"no end of an earlier segment", layout{"a=1 lost:a=2 lost:seal", "b=3"}, "a? b=3 c?"},
		{"no end of a merged segment", layout{"merged:1:2 +a=1 lost:+b=2 lost:seal"}, "a? b? c?"},
		{"a line after the seal", layout{"a=1 seal a=2", "b=3"}, "a? b=3 c?"},

		{"no first segment", layout{"missing", "b=3"}, "a? b=3 c?"},
		{"no segment in between", layout{"a=1 seal", "missing", "b=3"}, "a? b=3 c?"},
		{"no last segment", layout{"a=1 seal", "missing |"}, "a? b? c?"},
		{"no seal and no last segment", layout{"a=1", "missing |"}, "a? b? c?"},
		{"no last two segments", layout{"a=1 seal", "missing", "missing |"}, "a? b? c?"},
		{"no segment at all", layout{"missing |"}, "a? b? c?"},

		{"a damaged header", layout{"flip:merged:2:3 +b=2 seal", "a=1 seal", "c=3"}, "a? b=2 c=3"},
		{"a copy of an earlier segment", layout{"a=1 seal", "as:1 a=1 seal", "c=3"}, "a? b? c=3"},
		{"the same with a damaged first line", layout{"a=1 seal", "as:1 flip:b=1 a=1 seal", "c=3"}, "a? b? c=3"},
		{"a copy of a later segment", layout{"a=1 seal", "as:3 b=1 b=2 seal", "c=3"}, "a? b? c=3"},
		{"a copy of an earlier merge", layout{"a=1 seal", "as:1 merged:2:3 +a=1 seal", "c=3"}, "a? b? c=3"},
		{"a copy of a later merge", layout{"a=1 seal", "as:3 merged:3:4 +b=2 seal", "c=3"}, "a? b? c=3"},
		{"a header that covers nothing", layout{"a=1 seal", "merged:1:3 +b=2 seal", "c=3"}, "a? b? c=3"},
		{"a copy as the last segment", layout{"a=1 seal", "as:1 a=1 seal"}, "a? b? c?"},
		{"a damaged copy as the last segment", layout{"a=2 seal", "as:1 flip:b=1 a=2 seal"}, "a? b? c?"},
		{"a last header that covers nothing", layout{"a=1 seal", "merged:1:3 +b=2 seal"}, "a? b? c?"},
		{"a foreign end of a transaction", layout{"a=1 seal", "( +a=2 +b=2 as:1 )"}, "a? b? c?"},
	} {
		t.Run(c.name, c.check)
	}
}

// faultyFS adds to a disk the faults that [storetest.Disk.SetFault] cannot inject.
type faultyFS struct {
	store.FS
	reads atomic.Int64 // the read of a segment that counts this down to 0 fails
	moved atomic.Bool  // the directory's path leads to another directory
}

func (fs *faultyFS) Open(name string) (store.File, error) {
	f, err := fs.FS.Open(name)
	if err != nil || !strings.HasSuffix(name, segment.Suffix) {
		return f, err
	}
	return faultyFile{f, fs}, nil
}

func (fs *faultyFS) OpenDir(name string) (store.Dir, error) {
	d, err := fs.FS.OpenDir(name)
	return movableDir{d, fs}, err
}

type faultyFile struct {
	store.File
	fs *faultyFS
}

func (f faultyFile) ReadAt(b []byte, off int64) (int, error) {
	if f.fs.reads.Add(-1) == 0 {
		return 0, syscall.EIO
	}
	return f.File.ReadAt(b, off)
}

type movableDir struct {
	store.Dir
	fs *faultyFS
}

func (d movableDir) Named(string) (size int64, same bool) { return 0, !d.fs.moved.Load() }

// A failed read fails the start. It is not taken for the end of the journal, which would then be truncated.
func TestLoad_ReadError(t *testing.T) {
	for read := int64(1); ; read++ {
		fs := &faultyFS{FS: layout{"a=1 seal", "hole:a=2 b=3"}.disk(t)}
		fs.reads.Store(read)
		j, err := store.Open("data", store.Options{Owner: owner, FS: fs})
		if err == nil {
			mustClose(t, j)
		}
		if fs.reads.Load() > 0 {
			return
		}

		if !errors.Is(err, syscall.EIO) {
			t.Fatalf("read %d failed: got %v, want EIO", read, err)
		}
		wantState(t, "the next start", open(t, "data", store.Options{FS: fs}), "a? b=3 c?")
	}
}

// seenBy returns the record that a change of key receives.
func seenBy(h *storetest.Harness, key string, blind bool) (seen events.Record) {
	must(h.Apply(events.Change{Key: []byte(key), Blind: blind, Decide: func(r events.Record) (events.Record, bool) {
		seen = r
		return r, false
	}}))
	return seen
}

// A lost line may have had any version that the node accepted, so a corrupt key counts as at least that new. Otherwise
// an older write could replace it. Later writes do not raise that bound, or else repairs might never reach it.
func TestLoad_BoundsLostVersions(t *testing.T) {
	for _, c := range []struct {
		name       string
		now, bound int64 // in milliseconds
	}{
		{"by the clock of a node that is ahead", 1000, 1500},
		{"by the newest record, if the clock was set back", 1, 9000},
	} {
		d := layout{"flip:a=1"}.disk(t)
		o := store.Options{FS: d, Now: func() time.Time { return time.UnixMilli(c.now) }}
		h := storetest.NewHarness(t, open(t, "data", o))
		if c.bound > c.now+500 {
			must(h.Apply(storetest.Write(events.Record{Key: []byte("b"), Version: versionAt(c.bound)})))
			o.FS = d.Killed()
			h.Store = open(t, "data", o)
		}

		bound := h.Store.Newest()
		if bound.Compare(versionAt(c.bound-1)) <= 0 {
			t.Errorf("%s: Newest() = %v, want a version of millisecond %d", c.name, bound, c.bound)
		}
		h.Put("other", "v")
		for _, blind := range []bool{false, true} {
			if r := seenBy(h, "a", blind); !r.Corrupt || !r.Deleted || r.Version != bound {
				t.Errorf("%s: got %+v, want a corrupt record of version %v", c.name, r, bound)
			}
		}
	}
}

// Damage that arises while the journal is open is reported from the first read that meets it.
func TestIsDamaged_WhileOpen(t *testing.T) {
	d := layout{"a=1"}.disk(t)
	j := open(t, "data", store.Options{FS: d, Memory: 1})
	storetest.NewHarness(t, j).Put("b", "to be damaged")
	flip(t, d, "to be damaged")
	if j.IsDamaged() {
		t.Error("the journal reports damage that it has not met")
	}
	if _, err := j.Get([]byte("b")); !errors.Is(err, events.ErrCorrupt) || !j.IsDamaged() {
		t.Errorf("got %v and IsDamaged = %t, want the damage in both", err, j.IsDamaged())
	}
}

// A record that is damaged while the journal is open counts as at least as new as it was, also if the start has found
// other damage.
func TestCorrupt_WhileOpen(t *testing.T) {
	for _, segments := range []layout{{"a=1"}, {"flip:a=1"}} {
		d := segments.disk(t)
		now := func() time.Time { return time.UnixMilli(1000) }
		h := storetest.NewHarness(t, open(t, "data", store.Options{FS: d, Now: now, Memory: 1}))
		lost := h.Put("b", "to be damaged")
		flip(t, d, "to be damaged")
		if r := seenBy(h, "b", false); !r.Corrupt || r.Version.Compare(lost.Version) < 0 {
			t.Errorf("%q: got %+v, want a corrupt record of at least version %v", segments, r, lost.Version)
		}
	}
}
