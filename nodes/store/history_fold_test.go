package store_test

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/history"
	"dht/nodes/history/replay"
	"dht/nodes/nodetest/needs"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

const foldBudget = 640 << 10

// withCache is like withTimeline, with a history that [timeline.writeCache] soon fills.
func withCache(t *testing.T, seed int, test func(*timeline)) {
	withTimeline(t, seed, func(l *timeline) {
		l.options.HistorySize = foldBudget
		l.journal.KeepHistory(l.options.History, foldBudget)
		test(l)
	})
}

// writeCache writes n busy values, which the timeline does not remember, and now and then a quiet key.
func (l *timeline) writeCache(n int) {
	h := storetest.NewHarness(l, l.journal)
	for range n {
		key := fmt.Append(nil, "cache/", l.random.IntN(3))
		value := bytes.Repeat([]byte("c"), l.random.IntN(9000))
		l.must(h.Apply(storetest.Write(events.Record{Key: key, Value: value, Version: l.clock.Next()})))
		l.pass(3 * time.Second)
		if l.random.IntN(20) == 0 {
			l.must(l.write())
		}
	}
}

func (l *timeline) thinFiles() []string {
	names, _ := l.disk.Names(historyDir)
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, ".thin") })
}

// checkQuiet verifies that history has every state of the quiet keys, and their exact intervals, within its size.
func (l *timeline) checkQuiet() {
	l.Helper()
	q := history.Query{Prefix: []byte("k"), Thin: true}
	for _, w := range l.writes {
		q.From = w.at + history.Precision.Milliseconds()
		q.To = q.From
		l.checkAt(q.From, l.scan(q, func() {}))
	}

	q.From = 0
	q.To = math.MaxInt64
	forward := l.scan(q, func() {})
	for _, line := range forward {
		if line.Latest-line.Earliest > history.MarkInterval.Milliseconds() {
			l.Fatalf("%s has the interval %v", line.Key, line.Interval)
		}
	}
	for range 2 { // the second scan uses the digests of the first
		backward, err := l.scanBackwardFor(q, func() {})
		if err != nil || !slices.EqualFunc(backward, forward, sameLine) {
			l.Fatalf("a backward scan has %d lines and %v, want the %d of a forward scan", len(backward), err, len(forward))
		}
	}

	if n := l.historyBytes(); n > foldBudget {
		l.Fatalf("history takes %d bytes", n)
	}
}

func TestFold_KeepsQuietKeys(t *testing.T) {
	for seed := range needs.Many(5) {
		withCache(t, seed, func(l *timeline) {
			for range 3 {
				l.writeCache(220)
				l.checkQuiet()
				l.restart(l.disk)
			}
			if thin := l.thinFiles(); len(thin) < 3 {
				l.Errorf("got the thin files %v, want one for each seventh of the hour", thin)
			}

			// A client that knows no cuts sees a shorter history, which is whole and has its share of the size.
			if l.since() < l.writes[0].at {
				l.Error("history without cuts reaches into the thin files")
			}
			if n := l.journal.HistoryStatus().Bytes; n < history.WholeBytes(foldBudget) {
				l.Errorf("only %d bytes are left", n)
			}

			l.pass(5 * time.Minute)
			before := l.disk.Steps()
			l.pass(10 * time.Minute)
			if n := l.disk.Steps() - before; n > 0 {
				l.Errorf("got %d disk operations while idle", n)
			}
			l.pass(2 * time.Hour)
			if thin := l.thinFiles(); len(thin) > 0 {
				l.Errorf("%v have not expired", thin)
			}
		})
	}
}

// A large thin file has several blocks of lines and of marks.
func TestFold_ManyBlocks(t *testing.T) {
	needs.Speed(t)
	withTimeline(t, 1, func(l *timeline) {
		l.journal.KeepHistory(24*time.Hour, 24<<20)
		for range 700 {
			l.must(l.write())
			l.pass(3 * time.Second)
		}
		q := history.Query{Prefix: []byte("k"), To: math.MaxInt64, Thin: true}
		want := l.scan(q, func() {})

		for range 70 {
			l.putText("cache", strings.Repeat("c", 500<<10))
		}
		if l.since() < want[len(want)-1].Latest {
			l.Fatal("the quiet keys have not been folded")
		}

		backward, err := l.scanBackwardFor(q, func() {})
		l.must(err)
		for _, got := range [][]history.Line{l.scan(q, func() {}), backward} {
			if !slices.EqualFunc(got, want, sameLine) {
				l.Errorf("got %d lines, want the same %d as before the fold", len(got), len(want))
			}
		}
	})
}

func TestFold_BusyKeysAreUnknown(t *testing.T) {
	withCache(t, 1, func(l *timeline) {
		l.putText("setting", "old")
		l.putText("cache/0", "old")
		at := time.Now().UnixMilli() - 1
		l.putText("setting", "new")
		l.writeCache(300)
		c := l.asCluster(func(history.Page) {})

		var state []string
		for r, err := range c.StateAt(at, replay.Selection{}) {
			if uncertain, ok := errors.AsType[*replay.UncertainError](err); ok {
				state = append(state, fmt.Sprintf("unknown %s", uncertain.Keys))
			} else {
				state = append(state, fmt.Sprintf("%s=%s", r.Key, r.Value))
			}
		}
		if got, want := strings.Join(state, ", "), "setting=old, unknown [cache/0 cache/1 cache/2]"; got != want {
			l.Errorf("got %s, want %s", got, want)
		}

		writes, err := c.WritesSince(at, replay.Selection{})
		l.must(err)
		if _, err := writes.Has([]byte("cache/0")); err == nil {
			l.Error("the later writes of a cut key are reported as known")
		}

		log, err := c.Revisions([]byte("cache/0"), 0)
		l.must(err)
		if oldest := log.Revisions[len(log.Revisions)-1]; log.Since != l.since() || oldest.Earliest != 0 {
			l.Errorf("the revisions begin at %d with %v, want the baseline at %d", log.Since, oldest.Interval, l.since())
		}

		list, err := c.Recent(replay.RecentOptions{Prefix: []byte("cache/")})
		l.must(err)
		if slices.ContainsFunc(list.Bursts, func(b replay.Burst) bool { return b.Action == replay.Created }) {
			l.Error("a key is listed as created at its cut")
		}
	})
}

// The list knows what a change of a cut key has replaced, even if that was written before the cut.
func TestFold_ListsDeleteOfCutKey(t *testing.T) {
	withCache(t, 1, func(l *timeline) {
		key := []byte("session")
		expires := time.Now().Add(time.Hour).UnixMilli()
		for range 3 {
			l.must(l.apply(events.Record{Key: key, Value: make([]byte, 20<<10), Expires: expires, Version: l.clock.Next()}))
		}
		l.writeCache(200)
		l.must(l.apply(events.Record{Key: key, Deleted: true, Version: l.clock.Next()}))

		list, err := l.asCluster(func(history.Page) {}).Recent(replay.RecentOptions{Prefix: key, Expiring: true})
		if err != nil || len(list.Bursts) != 1 || !list.Bursts[0].Expiring {
			l.Errorf("got %+v, %v; want only the delete of a key with a TTL", list.Bursts, err)
		}
	})
}

// Folds between its pages do not disturb a scan for quiet keys, but end one that relies on having all keys.
func TestFold_DuringScans(t *testing.T) {
	withCache(t, 1, func(l *timeline) {
		for range 15 {
			l.putText("quiet", strings.Repeat("q", 450))
			l.writeCache(2)
		}
		q := history.Query{Prefix: []byte("quiet"), To: time.Now().UnixMilli()}
		want := l.scan(q, func() {})
		page, err := l.journal.History(q, 1)
		l.must(err)

		q.Thin = true
		fold := func() { l.writeCache(100) }
		backward, err := l.scanBackwardFor(q, fold)
		l.must(err)
		if !slices.EqualFunc(backward, want, sameLine) || !slices.EqualFunc(l.scan(q, fold), want, sameLine) {
			l.Error("the lines have changed")
		}

		q.Thin = false
		q.Cursor = page.Next
		if _, err := l.journal.History(q, 1); !errors.Is(err, events.ErrRefused) {
			l.Errorf("the next page without Thin: got %v, want ErrRefused", err)
		}
	})
}

// The node crashes at each step of the folds that a lower limit causes.
func TestFold_Crash(t *testing.T) {
	needs.Speed(t)
	withCache(t, 1, func(l *timeline) {
		l.options.HistorySize = 0
		l.writeCache(170)
		l.restart(l.disk)
		l.writeCache(25)
		l.must(l.journal.Close())
		image := l.disk

		steps := 0
		for done := false; !done; steps++ {
			l.options.HistorySize = 0
			l.restart(image.Killed())
			last := l.disk.Steps() + steps
			l.disk.SetFault(func(s storetest.Step) error {
				if s.N > last {
					return storetest.ErrPower
				}
				return nil
			})
			l.journal.KeepHistory(time.Hour, foldBudget)
			l.pass(time.Millisecond)
			done = l.disk.Steps() <= last

			l.options.HistorySize = foldBudget
			for _, disk := range []*storetest.Disk{l.disk.Killed(), l.disk.PowerLost(l.random)} {
				l.restart(disk)
				l.checkQuiet()
			}
		}
		if steps < 20 {
			l.Errorf("folding took only %d steps", steps)
		}
	})
}

func TestFold_FailureTrims(t *testing.T) {
	withCache(t, 1, func(l *timeline) {
		l.disk.SetFault(func(s storetest.Step) error {
			if s.Op == "write" && strings.HasSuffix(s.Name, "fold.new") {
				return syscall.EIO
			}
			return nil
		})
		l.writeCache(200)
		if s := l.journal.HistoryStatus(); l.historyBytes() > foldBudget || !s.Truncated || s.QuietSince != 0 {
			l.Errorf("got %d bytes and the status %+v, want a truncated history", l.historyBytes(), s)
		}
	})
}

func TestFold_Damage(t *testing.T) {
	for name, damage := range map[string]func([]byte) []byte{
		"a changed byte": func(b []byte) []byte { return bytes.Replace(b, []byte(`"key":"k`), []byte(`"key":"x`), 1) },
		"a missing line": func(b []byte) []byte { return b[bytes.IndexByte(b, '\n')+1:] },
		"an empty file":  func([]byte) []byte { return nil },
	} {
		withCache(t, 1, func(l *timeline) {
			l.writeCache(200)
			path := filepath.Join(historyDir, l.thinFiles()[0])
			l.disk.SetContent(path, damage(l.disk.Content(path)))
			_, err := l.journal.History(history.Query{To: math.MaxInt64, Thin: true}, 1<<20)
			if !errors.Is(err, events.ErrCorrupt) {
				l.Errorf("%s: got %v, want ErrCorrupt", name, err)
			}

			l.must(l.journal.Close())
			found, err := store.CheckHistory("data", l.options, true)
			if err != nil || len(found) != 1 || slices.Contains(l.thinFiles(), filepath.Base(path)) {
				l.Errorf("%s: CheckHistory = %v, %v; want the file found and removed", name, found, err)
			}
		})
	}
}

func TestFold_Erase(t *testing.T) {
	withCache(t, 1, func(l *timeline) {
		l.writeCache(200)
		before := l.thinFiles()
		l.must(l.journal.Close())
		_, _, err := store.Erase("data", store.Options{FS: l.disk})
		if err != nil || len(before) == 0 || len(l.thinFiles()) > 0 {
			l.Errorf("of %v, %v remain: %v", before, l.thinFiles(), err)
		}
	})
}

// countingDisk counts the bytes that are read from history.
type countingDisk struct {
	*storetest.Disk
	read *atomic.Int64
}

type countingFile struct {
	store.File
	read *atomic.Int64
}

func (d countingDisk) Open(name string) (store.File, error) {
	f, err := d.Disk.Open(name)
	if err != nil || filepath.Dir(name) != historyDir {
		return f, err
	}
	return countingFile{f, d.read}, nil
}

func (f countingFile) ReadAt(b []byte, off int64) (int, error) {
	f.read.Add(int64(len(b)))
	return f.File.ReadAt(b, off)
}

func TestHistory_QuietKeySkipsTheCache(t *testing.T) {
	for _, key := range []string{"config/heating", "cache/setting", "heating"} {
		withTimeline(t, 1, func(l *timeline) {
			l.putText(key, "old")
			l.writeCache(100)
			l.putText(key, "new")
			l.writeCache(100)

			var read atomic.Int64
			l.must(l.journal.Close())
			l.options.FS = countingDisk{l.disk, &read}
			l.journal = open(l, "data", l.options)
			for range 2 {
				read.Store(0)
				log, err := l.asCluster(func(history.Page) {}).Revisions([]byte(key), 0)
				if err != nil || len(log.Revisions) != 2 {
					l.Fatalf("%s: got %d revisions and %v, want 2", key, len(log.Revisions), err)
				}
			}
			if all := l.historyBytes(); read.Load() > all/20 {
				l.Errorf("%s: the second listing read %d of %d bytes", key, read.Load(), all)
			}
		})
	}
}
