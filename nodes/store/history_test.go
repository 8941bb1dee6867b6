package store_test

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/history"
	"dht/nodes/nodetest/needs"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

// timeline drives a journal in virtual time, and remembers every write to compare its history with.
type timeline struct {
	*testing.T
	random  *rand.Rand
	disk    *storetest.Disk
	options store.Options
	journal *store.Journal
	clock   *events.Clock
	writes  []timedWrite
	merges  atomic.Int64
}

type timedWrite struct {
	events.Record
	at int64
}

var historyDir = filepath.Join("data", "history")

func withTimeline(t *testing.T, seed int, test func(*timeline)) {
	synctest.Test(t, func(t *testing.T) {
		l := &timeline{T: t, random: rand.New(rand.NewPCG(uint64(seed), 1)), clock: events.NewClock(time.Now)}
		l.options = store.Options{Sealed: 4096, History: time.Hour, KeepDeleted: time.Second, Notify: func(e events.Event) {
			if e.Type == events.EventMerge {
				l.merges.Add(1)
			}
		}}
		l.restart(storetest.NewDisk())
		l.must(l.journal.MarkFilled())
		l.pass(3 * time.Second)
		test(l)
	})
}

func (l *timeline) must(err error) {
	if l.Helper(); err != nil {
		l.Fatal(err)
	}
}

func (l *timeline) pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (l *timeline) restart(d *storetest.Disk) {
	if l.journal != nil {
		_ = l.journal.Close() // its disk may have failed
	}
	l.disk, l.options.FS = d, d
	l.journal = open(l, "data", l.options)
	l.pass(time.Second)
}

func (l *timeline) apply(r events.Record) error {
	l.writes = append(l.writes, timedWrite{r, time.Now().UnixMilli()})
	return storetest.NewHarness(l, l.journal).Apply(storetest.Write(r))
}

// write puts, deletes or drops a random key.
func (l *timeline) write() error {
	r := events.Record{Key: fmt.Append(nil, "k", l.random.IntN(20)), Version: l.clock.Next()}
	switch l.random.IntN(8) {
	case 0:
		r.Version = events.Version{}
	case 1:
		r.Deleted = true
		l.journal.Forget(r.Version)
	default:
		r.Value = fmt.Append(bytes.Repeat([]byte("v"), l.random.IntN(700)), len(l.writes))
	}
	defer l.pass([]time.Duration{2, 30, 400, 2500}[l.random.IntN(4)] * time.Millisecond)
	return l.apply(r)
}

func (l *timeline) writeUntilMerges(n int64) {
	for n += l.merges.Load(); l.merges.Load() < n; {
		l.must(l.write())
	}
}

// crashAt writes for the given number of disk operations, and then restarts after a kill or a power loss.
func (l *timeline) crashAt(steps int, links bool) {
	last := l.disk.Steps() + steps
	l.disk.SetFault(func(s storetest.Step) error {
		if s.N > last {
			return storetest.ErrPower
		} else if s.Op == "link" && !links {
			return syscall.EPERM
		}
		return nil
	})
	for l.write() == nil {
	}
	if l.random.IntN(2) == 0 {
		l.restart(l.disk.Killed())
	} else {
		l.restart(l.disk.PowerLost(l.random))
	}
	failed := l.writes[len(l.writes)-1]
	if got, _ := l.journal.Get(failed.Key); !bytes.Equal(got.Value, failed.Value) {
		l.writes = l.writes[:len(l.writes)-1]
	}
}

func (l *timeline) since() int64 {
	l.Helper()
	page, err := l.journal.History(history.Query{}, 0)
	if l.must(err); len(page.Lines) > 0 || page.Since != l.journal.HistoryStatus().Since {
		l.Fatalf("the zero query returns %+v with the status %+v", page, l.journal.HistoryStatus())
	}
	return page.Since
}

// scan returns all lines with their values. It calls between after each page.
func (l *timeline) scan(q history.Query, between func()) (lines []history.Line) {
	for {
		page, err := l.journal.History(q, 4000)
		l.must(err)
		between()
		for _, line := range page.Lines {
			if line.Size > history.MaxInline {
				long, err := l.journal.History(history.Query{Fetch: []history.Position{line.Position}, Thin: q.Thin}, 1)
				l.must(err)
				line.Value = append(line.Value, long.Lines[0].Value...)
			}
			lines = append(lines, line)
		}
		if q.Cursor = page.Next; q.Cursor == (history.Position{}) {
			return lines
		}
	}
}

// checkAt compares the state at a time with the writes. Only a line whose interval includes that time excuses a key.
func (l *timeline) checkAt(at int64, lines []history.Line) {
	got, want, written := map[string]string{}, map[string]string{}, map[events.Version]int64{}
	for _, w := range l.writes {
		if written[w.Version] = w.at; w.at < at {
			want[string(w.Key)] = string(w.Value)
		}
	}
	for _, line := range lines {
		if t := written[line.Version]; len(line.Value) > 0 && (t+1 < line.Earliest || t >= line.Latest) {
			l.Fatalf("%s was written at %d, not in %v", line.Key, t, line.Interval)
		}
		if key := string(line.Key); line.Latest <= at {
			got[key] = string(line.Value)
		} else if line.Earliest <= at && line.Earliest > 0 && string(line.Value) == want[key] {
			got[key] = want[key]
		}
	}
	for _, key := range slices.AppendSeq(slices.Collect(maps.Keys(got)), maps.Keys(want)) {
		if got[key] != want[key] {
			l.Fatalf("%s at %d: got %q, want %q", key, at, got[key], want[key])
		}
	}
}

// check verifies the state after every write that history reaches.
func (l *timeline) check() {
	since := l.since()
	all := l.scan(history.Query{To: math.MaxInt64}, func() {})
	for _, w := range l.writes {
		if at := w.at + 1 + l.random.Int64N(200); at >= since {
			l.checkAt(at, all)
			if l.random.IntN(8) == 0 {
				l.checkAt(at, l.scan(history.Query{From: at, To: at}, func() {}))
			}
		}
	}
}

func (l *timeline) historyBytes() (n int64) {
	names, _ := l.disk.Names(historyDir)
	for _, name := range names {
		n += int64(len(l.disk.Content(filepath.Join(historyDir, name))))
	}
	return n
}

// Each seed crashes one step later than the one before, which covers all steps of retiring and trimming.
func TestHistory_Model(t *testing.T) {
	needs.Speed(t)
	for name, limit := range map[string]store.Options{"all": {History: time.Hour}, "no links": {History: time.Hour},
		"by age": {History: 4 * time.Second}, "by size": {History: time.Hour, HistorySize: 40_000}} {
		for seed := range 90 {
			t.Run(fmt.Sprint(name, "/", seed), func(t *testing.T) {
				withTimeline(t, 0, func(l *timeline) {
					l.options.History, l.options.HistorySize = limit.History, limit.HistorySize
					l.journal.KeepHistory(limit.History, limit.HistorySize)
					began := l.since()
					l.writeUntilMerges(4)
					l.crashAt(seed, name != "no links")
					l.random = rand.New(rand.NewPCG(uint64(seed), 2))
					l.crashAt(l.random.IntN(150), name != "no links")
					l.writeUntilMerges(1)
					l.check()
					since, bytes := l.since(), l.historyBytes()
					if trims := strings.HasPrefix(name, "by"); trims != (since > began) ||
						name == "by age" && time.Since(time.UnixMilli(since)) < limit.History ||
						name == "by size" && bytes > limit.HistorySize || bytes > l.journal.HistoryStatus().Bytes {
						l.Fatalf("unexpected history: %d bytes since %d, initially since %d", bytes, since, began)
					}
				})
			})
		}
	}
}

func TestHistory_PagesAcrossMergesAndRestarts(t *testing.T) {
	withTimeline(t, 1, func(l *timeline) {
		l.writeUntilMerges(5)
		at := time.Now().UnixMilli()
		l.checkAt(at, l.scan(history.Query{To: at}, func() {
			l.writeUntilMerges(1)
			l.restart(l.disk)
		}))
		q := history.Query{To: math.MaxInt64}
		for _, line := range l.scan(q, func() {}) {
			if line.Latest-line.Earliest > history.MarkInterval.Milliseconds() {
				l.Fatalf("%s has the interval %v", line.Key, line.Interval)
			}
		}
		page, err := l.journal.History(q, 1)
		l.must(err)
		l.pass(2 * time.Hour)
		if names, _ := l.disk.Names(historyDir); len(names) != 1 {
			l.Errorf("an idle node keeps %v, want one file", names)
		}
		q.Cursor = page.Next
		if _, err := l.journal.History(q, 1); !errors.Is(err, events.ErrRefused) {
			l.Errorf("a page of trimmed history: got %v, want ErrRefused", err)
		}
	})
}

func TestHistory_SelectsKeysAndMaps(t *testing.T) {
	withTimeline(t, 1, func(l *timeline) {
		for i, key := range []string{"a", "ab", "b", "intent"} {
			r := events.Record{Key: []byte(key), Version: l.clock.Next()}
			if key == "intent" {
				r.Expires = events.IntentExpires
			}
			l.must(l.apply(r))
			l.must(l.journal.SetMaps(owner.Map, []events.Cluster{{Epoch: uint64(i + 1), Copies: 1}}))
			l.restart(l.disk)
		}
		for want, q := range map[string]history.Query{"[a ab]": {Prefix: []byte("a")},
			"[a intent]": {Keys: [][]byte{[]byte("a")}, Intents: true}} {
			q.From, q.To = l.writes[2].at+500, math.MaxInt64
			page, err := l.journal.History(q, 1<<20)
			var keys []string
			for _, line := range page.Lines {
				keys = append(keys, string(line.Key))
			}
			if l.must(err); fmt.Sprint(keys) != want || len(page.Maps) != 2 || page.Maps[0].Maps[0].Epoch != 3 ||
				page.Maps[1].Latest != l.writes[3].at+1 {
				l.Errorf("got %v and %+v, want %s and epochs 3 and 4", keys, page.Maps, want)
			}
		}
	})
}

func TestHistory_MarksAreTrimmedWithoutMerges(t *testing.T) {
	withTimeline(t, 1, func(l *timeline) {
		l.options.Sealed, l.options.History = 0, time.Minute
		l.restart(l.disk)
		for i := range 1500 {
			l.must(l.apply(events.Record{Key: fmt.Append(nil, i), Value: []byte("v"), Version: l.clock.Next()}))
			l.pass(3 * time.Second)
		}
		if n := l.historyBytes(); n > 140<<10 {
			l.Errorf("got %d bytes of marks, want at most 140 KiB", n)
		}
		l.checkAt(l.since(), l.scan(history.Query{To: math.MaxInt64}, func() {}))
	})
}

func TestHistory_ClockAheadOfOtherNodes(t *testing.T) {
	withTimeline(t, 1, func(l *timeline) {
		var ahead atomic.Int64
		l.options.HistoryAhead = func() time.Duration { return time.Duration(ahead.Load()) }
		l.restart(l.disk)
		at := time.Now().Add(30 * time.Second)
		for i := range 9 {
			l.pass(time.Minute)
			if ahead.Store(0); i == 6 {
				ahead.Store(int64(time.Since(at) + time.Second))
			}
			l.must(l.apply(events.Record{Key: fmt.Append(nil, i), Version: l.clock.Next()}))
		}
		l.restart(l.disk)
		lines := l.scan(history.Query{From: at.UnixMilli(), To: at.UnixMilli()}, func() {})
		if len(lines) != 7 {
			l.Fatalf("got %d lines, want those up to the one that slower nodes stored before that time", len(lines))
		}
		for i, line := range lines {
			if line.Earliest < at.UnixMilli() != (i == 6) || line.Latest <= l.writes[i].at {
				l.Errorf("line %d has the interval %v, around %d", i, line.Interval, at.UnixMilli())
			}
		}
	})
}

func TestHistory_IdleWritesNothing(t *testing.T) {
	withTimeline(t, 1, func(l *timeline) {
		l.writeUntilMerges(2)
		l.pass(5 * time.Minute)
		before := l.disk.Steps()
		l.pass(30 * time.Minute)
		if l.since(); l.disk.Steps() != before {
			l.Errorf("got %d disk operations while idle, want 0", l.disk.Steps()-before)
		}
	})
}

func TestHistory_FullDisk(t *testing.T) {
	withTimeline(t, 1, func(l *timeline) {
		l.options.SpareSpace = true
		l.restart(l.disk)
		l.writeUntilMerges(10)
		began := l.since()
		l.disk.SetCapacity(l.disk.Size())
		l.writeUntilMerges(15)
		if l.check(); l.since() == began {
			l.Fatal("the disk was never full")
		}
		value := make([]byte, 900)
		for i := 0; l.apply(events.Record{Key: fmt.Append(nil, i), Value: value, Version: l.clock.Next()}) == nil; i++ {
			l.pass(time.Second)
		}
		if l.writes = l.writes[:len(l.writes)-1]; l.historyBytes() > 1000 { // a merge may have begun a new chain
			l.Fatalf("a write was refused while history still used %d bytes", l.historyBytes())
		}
		l.disk.SetCapacity(1 << 30)
		l.pass(10 * time.Second)
		l.writeUntilMerges(1)
		l.check()
	})
}

// tightDisk reports little free space.
type tightDisk struct{ *storetest.Disk }

func (tightDisk) Free(string) (int64, bool) { return 90_000, true }

func TestHistory_TakesAQuarterOfTheFreeSpace(t *testing.T) {
	withTimeline(t, 1, func(l *timeline) {
		l.must(l.journal.Close())
		l.options.FS = tightDisk{l.disk}
		l.journal = open(l, "data", l.options)

		// History shrinks at each fold, and then grows again.
		var peak int64
		for range 15 {
			l.writeUntilMerges(1)
			peak = max(peak, l.historyBytes())
		}
		if peak < 8000 || peak > 30_000 {
			l.Errorf("got up to %d bytes of history, want 8,000 to 30,000", peak)
		}
	})
}

// A journal that is opened without history treats the directory as a release without history did.
func TestHistory_BrokenChain(t *testing.T) {
	older := func(use func(*timeline)) func(*timeline) {
		return func(l *timeline) {
			l.options.History = 0
			l.restart(l.disk)
			use(l)
			l.options.History = time.Hour
		}
	}
	remove := func(suffix string) func(*timeline) {
		return func(l *timeline) {
			names, _ := l.disk.Names(historyDir)
			names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, suffix) })
			l.must(l.disk.Remove(filepath.Join(historyDir, names[len(names)/2])))
		}
	}
	for name, accident := range map[string]func(*timeline){
		"harmless write without history": older(func(l *timeline) { l.must(l.write()) }),
		"merge without history":          older(func(l *timeline) { l.writeUntilMerges(1) }),
		"segment removed":                remove(".jsonl"),
		"marks removed":                  remove(".marks"),
		"turned off":                     func(l *timeline) { l.journal.KeepHistory(0, 0) },
		"older copy": func(l *timeline) {
			l.journal.ChangeOrigin(func(o *events.Origin) { o.RestoredAt = l.clock.Next() }, func(error) {})
		},
		"harmless writes before the clock is set": func(l *timeline) {
			l.options.HistoryClock = func() time.Time { return time.Time{} }
			l.restart(l.disk)
			for range 40 {
				l.must(l.write())
			}
			l.options.HistoryClock = nil
		},
		"harmless start with a slow clock": func(l *timeline) {
			l.options.HistoryClock = func() time.Time { return time.Now().Add(-time.Hour) }
			l.restart(l.disk)
			if _, err := l.journal.History(history.Query{}, 0); !errors.Is(err, events.ErrRefused) {
				l.Errorf("a query with a slow clock: got %v, want ErrRefused", err)
			}
			l.options.HistoryClock = nil
		},
		"retiring fails": func(l *timeline) {
			l.disk.SetFault(func(s storetest.Step) error {
				if s.Op == "rename" && strings.Contains(s.Name, "-") {
					return syscall.EIO
				}
				return nil
			})
			l.writeUntilMerges(1)
			l.disk.SetFault(nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withTimeline(t, 1, func(l *timeline) {
				began := l.since()
				l.writeUntilMerges(5)
				accident(l)
				l.restart(l.disk)
				l.writeUntilMerges(3)
				if l.check(); (l.since() == began) != strings.HasPrefix(name, "harmless") {
					l.Errorf("history starts at %d, and started at %d; want a change only if the event is not harmless",
						l.since(), began)
				}
			})
		})
	}
}

func TestHistory_DamageIsAnError(t *testing.T) {
	withTimeline(t, 1, func(l *timeline) {
		l.writeUntilMerges(3)
		names, _ := l.disk.Names(historyDir)
		name, q := filepath.Join(historyDir, names[0]), history.Query{To: math.MaxInt64}
		good := l.disk.Content(name)
		_, withoutFirst, _ := bytes.Cut(good, []byte("\n"))
		for _, bad := range [][]byte{bytes.Replace(good, []byte("vv"), []byte("vw"), 1), withoutFirst, nil} {
			l.disk.SetContent(name, bad)
			if _, err := l.journal.History(q, 1<<20); !errors.Is(err, events.ErrCorrupt) {
				l.Errorf("a damaged segment: got %v, want ErrCorrupt", err)
			}
		}
		l.must(l.disk.Remove(name))
		if _, err := l.journal.History(q, 1<<20); err == nil {
			l.Error("History succeeded with a missing segment, want an error")
		}
		l.check()
	})
}

func TestHistory_MovesWithTheJournal(t *testing.T) {
	dir, o := t.TempDir(), store.Options{History: time.Hour}
	j, to := open(t, dir, o), filepath.Join(dir, "older")
	if err := errors.Join(j.MarkFilled(), j.Close(), store.Move(dir, to)); err != nil {
		t.Fatal(err)
	}
	if marks, _ := filepath.Glob(filepath.Join(to, "history", "*.marks")); len(marks) != 1 {
		t.Errorf("the moved directory has the marks %v, want one file", marks)
	}
}

func TestErase(t *testing.T) {
	dir := t.TempDir()
	j := open(t, dir, store.Options{Sealed: 1024, History: time.Hour})
	h := storetest.NewHarness(t, j)
	if err := errors.Join(j.MarkFilled(), j.HandOver([]byte("SECRET"))); err != nil {
		t.Fatal(err)
	}
	needs.Until(t, "a retired segment", func() bool {
		h.Put("overwritten", strings.Repeat("SECRET", 100))
		retired, _ := filepath.Glob(filepath.Join(dir, "history", "*.jsonl"))
		return len(retired) > 0
	})
	h.Put("deleted", "SECRET")
	h.Put("dropped", "SECRET")
	h.Drop("dropped")
	kept := []events.Record{h.Put("overwritten", "public"), h.Delete("deleted")}
	h.PutUntil("expired", "SECRET", time.Now().Add(-time.Second).Sub(h.Now()))
	if _, _, err := store.Erase(dir, store.Options{}); !errors.Is(err, events.ErrLocked) {
		t.Fatalf("erasing a running node: got %v, want ErrLocked", err)
	}
	j.Close()
	for range 2 {
		if _, _, err := store.Erase(dir, store.Options{}); err != nil {
			t.Fatal(err)
		}
		files, _ := os.ReadDir(dir)
		for _, f := range files {
			if text, err := os.ReadFile(filepath.Join(dir, f.Name())); err != nil || bytes.Contains(text, []byte("SECRET")) {
				t.Errorf("%s remains or holds the secret: %v", f.Name(), err)
			}
		}
	}
	j = open(t, dir, store.Options{})
	h.Store = j
	for _, r := range kept {
		h.Want(r)
	}
	if h.WantUnknown("dropped"); j.TakeOver() != nil {
		t.Error("the outcomes of the last writes remain")
	}
}

func TestErase_Interrupted(t *testing.T) {
	for steps, done := 0, false; !done && !t.Failed(); steps++ {
		withTimeline(t, 1, func(l *timeline) {
			l.writeUntilMerges(1)
			l.must(l.journal.Close())
			last := l.disk.Steps() + steps
			l.disk.SetFault(func(s storetest.Step) error {
				if s.N > last {
					return storetest.ErrPower
				}
				return nil
			})
			_, _, err := store.Erase("data", store.Options{FS: l.disk})
			done = err == nil
			l.restart(l.disk.PowerLost(l.random))
			l.pass(history.Window)
			l.must(l.write())
			l.check()
		})
	}
}
