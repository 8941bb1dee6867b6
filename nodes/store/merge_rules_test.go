package store_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

// merging is a journal whose first merge is paused. It reads every value from disk, and may forget the tombstones up to
// version 5. It must be used in a synctest bubble.
type merging struct {
	*storetest.Harness
	t       *testing.T
	disk    pausingFS
	faults  *faultyFS
	journal *store.Journal
	merges  atomic.Int64
}

// pauseMerge opens a journal, and waits until its first merge is about to do op, which is "create" or "rename".
func pauseMerge(t *testing.T, segments layout, op string) *merging {
	t.Helper()
	m := &merging{Harness: storetest.NewHarness(t, nil), t: t, disk: newPausingFS(op)}
	m.disk.Disk = segments.disk(t)
	m.faults = &faultyFS{FS: m.disk}
	m.journal = open(t, "data", store.Options{FS: m.faults, Now: m.Now, Sealed: 4096, Memory: 1, Notify: m.count})
	m.Store = m.journal
	m.journal.Forget(versionAt(5))
	<-m.disk.paused
	synctest.Wait()
	return m
}

func (m *merging) count(e events.Event) {
	if e.Type == events.EventMerge {
		m.merges.Add(1)
	}
}

// finish runs all merges that are due.
func (m *merging) finish() {
	close(m.disk.resume)
	synctest.Wait()
}

// restarted starts another journal on d. It merges nothing, because its segments may be far larger.
func (m *merging) restarted(d *storetest.Disk) *store.Journal {
	m.t.Helper()
	return open(m.t, "data", store.Options{FS: d, Now: m.Now})
}

// A merge changes no key, except that it removes a tombstone which is old enough and shadows nothing. That also holds
// after a restart.
func TestMerge_WhatStays(t *testing.T) {
	for _, c := range []loadCase{
		{"the current records", layout{"a=1 b=1 a=2 +c=3 junk seal", "b=4"}, "a=2 b=4 c=3"},
		{"two merges", layout{"a=1 junk seal", "bulk seal", "b=2 junk seal", "c=3"}, "a=1 b=2 c=3"},
		{"a merged input", layout{"a=1 junk seal", "merged:3:4 +b=2 seal", "missing", "c=3"}, "a=1 b=2 c=3"},
		{"tombstones that other nodes need", layout{"a=1 a-5 b=1 b-6 junk seal", ""}, "b-6"},
		{"expired values that other nodes need", layout{"a=1 +a~5 b=1 +b~6 junk seal", ""}, "b-6"},
		{"no tombstone of the newest version", layout{"a=1 junk seal", "a-5 seal", ""}, ""},

		{"deletes that shadow", layout{"a=1 b=1 c=1 bulk seal", "a-2 b!1 +c~2 junk seal", ""}, "a-2 c-2"},
		{"a drop before an older record", layout{"a=3 bulk seal", "a!3 a=2 junk seal", ""}, "a=2"},
		{"deletes during a merge", layout{"merged:1:2 a=1 b=1 bulk seal", "a-2 b!1 junk seal", ""}, "a-2"},
		{"no deletes before a merge", layout{"merged:1:3 bulk seal", "a-2 b!1 junk seal", ""}, ""},
		{"deletes before and during a merge",
			layout{"merged:1:3 a=1 c=1 bulk seal", "b-2 junk seal", "a-3 c!1 junk seal", ""}, "a-3"},
		{"deletes that were merged into an earlier segment",
			layout{"merged:1:3 a=1 bulk seal", "merged:3:4 a-2 junk seal", "missing", ""}, "a-2"},
		{"deletes that shadow the first of two segments",
			layout{"a=1 bulk seal", "merged:2:4 bulk seal", "a-2 junk seal", ""}, "a-2"},
		{"deletes that shadow the second of two segments",
			layout{"merged:1:4 bulk seal", "a=1 bulk seal", "a-2 junk seal", ""}, "a-2"},

		{"a missing line", layout{"a=1 lost:a=2 junk seal", "b=3 junk seal", ""}, "a? b=3 c?"},
		{"a missing segment", layout{"a=1 junk seal", "missing", "b=3 seal", "c=4 junk seal", ""}, "a? b=3 c=4"},
		{"a damaged line", layout{"a=1 junk seal", "flip:a=2 b=3 seal", "c=4 junk seal", ""}, "a? b=3 c=4"},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := pauseMerge(t, c.segments, "create")
				m.Advance(time.Minute)
				m.finish()
				if m.merges.Load() == 0 {
					t.Fatal("no merge has completed")
				}
				wantState(t, "after the merge", m.journal, c.want)

				j := m.restarted(m.disk.Killed())
				wantState(t, "after a restart", j, c.want)
				if j.Newest().Compare(m.journal.Newest()) < 0 {
					t.Errorf("after a restart: Newest() = %v, want %v", j.Newest(), m.journal.Newest())
				}
			})
		})
	}
}

// A tombstone outlives the older records that may be in transit, whatever Forget allows.
func TestMerge_KeepsRecentTombstones(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := pauseMerge(t, layout{"a=1 a-2 junk seal", ""}, "create")
		m.Advance(time.Minute - time.Millisecond)
		m.finish()
		wantState(t, "after the merge", m.journal, "a-2")
	})
}

// A key that is deleted after a merge has copied it is still in the output. So the delete survives the next merge, also
// if its segment was sealed before the first one ended.
func TestMerge_DeleteDuringMergeStays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := pauseMerge(t, layout{"a=1 b=1 bulk junk seal", ""}, "rename")
		must(m.Apply(storetest.Write(events.Record{Key: []byte("a"), Version: versionAt(2), Deleted: true})))
		m.Drop("b")
		m.Put("junk", strings.Repeat("v", 20_000))
		m.Put("junk", "v")
		m.Advance(time.Hour)
		m.finish()
		if n := m.merges.Load(); n != 2 {
			t.Fatalf("got %d merges, want 2", n)
		}
		wantState(t, "after a restart", m.restarted(m.disk.Killed()), "a-2")
	})
}

// After a restart, a merged segment still tells which deletes may shadow its records.
func TestMerge_DeleteAfterRestartStays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := pauseMerge(t, layout{"a=1 bulk junk seal", ""}, "create")
		m.finish()

		d := m.disk.Killed()
		j := open(t, "data", store.Options{FS: d, Now: m.Now, Sealed: 4096, Notify: m.count})
		j.Forget(versionAt(5))
		m.Store = j
		must(m.Apply(storetest.Write(events.Record{Key: []byte("a"), Version: versionAt(2), Deleted: true})))
		m.Advance(time.Hour)
		m.Put("junk", strings.Repeat("v", 20_000))
		m.Put("junk", "v")

		// The merger may have checked the sealed segment before it had garbage. Its periodic check then finds that.
		time.Sleep(time.Minute) // virtual time
		synctest.Wait()
		if n := m.merges.Load(); n != 2 {
			t.Fatalf("got %d merges, want 2", n)
		}
		wantState(t, "after another restart", m.restarted(d.Killed()), "a-2")
	})
}

// threeInputs are merged into one segment. Each of them that is lost or loaded again changes a key.
var threeInputs = layout{"b=6 c=1 junk seal", "a=1 c=2 seal", "a!1 c=3 seal", ""}

const threeInputsState = "b=6 c=3"

// atEachStep runs a merge of threeInputs once for each of its disk operations. fault is called before that operation,
// with first set, and before each later one. check is called when the merge has ended.
func atEachStep(t *testing.T, fault func(m *merging, s storetest.Step, first bool) error,
	check func(m *merging, s storetest.Step)) {
	for n, reached := 1, true; reached && !t.Failed(); n++ {
		synctest.Test(t, func(t *testing.T) {
			m := pauseMerge(t, threeInputs, "create")
			at := m.disk.Steps() + n
			var step storetest.Step
			m.disk.SetFault(func(s storetest.Step) error {
				if s.N < at {
					return nil
				}
				if s.N == at {
					step = s
				}
				return fault(m, s, s.N == at)
			})
			m.finish()
			m.disk.SetFault(nil)
			reached = step.N != 0
			check(m, step)
		})
	}
}

// No key changes if the power fails at any step of a merge, or after it.
func TestMerge_PowerLoss(t *testing.T) {
	fault := func(*merging, storetest.Step, bool) error { return storetest.ErrPower }
	atEachStep(t, fault, func(m *merging, s storetest.Step) {
		for seed := range uint64(12) {
			j := m.restarted(m.disk.PowerLost(rand.New(rand.NewPCG(seed, uint64(s.N)))))
			wantState(m.t, fmt.Sprint("power lost at ", s), j, threeInputsState)
		}
	})
}

// No key changes if one step of a merge fails. A failed sync stops the journal, and any other error does not.
func TestMerge_DiskError(t *testing.T) {
	fault := func(_ *merging, _ storetest.Step, first bool) error {
		if first {
			return syscall.EIO
		}
		return nil
	}
	atEachStep(t, fault, func(m *merging, s storetest.Step) {
		if stopped := m.journal.Err() != nil; stopped != strings.HasPrefix(s.Op, "sync") {
			m.t.Errorf("%v failed: Err() = %v", s, m.journal.Err())
		}
		wantState(m.t, fmt.Sprint(s, " failed"), m.journal, threeInputsState)

		time.Sleep(2 * time.Minute) // the merge is tried again
		synctest.Wait()
		if merged := m.merges.Load() > 0; merged != (m.journal.Err() == nil) {
			m.t.Errorf("%v failed: %d merges, and Err() = %v", s, m.merges.Load(), m.journal.Err())
		}
		wantState(m.t, fmt.Sprint("restart after ", s), m.restarted(m.disk.Killed()), threeInputsState)
	})
}

// Once the directory has been replaced, its names belong to another process. A merge neither replaces nor removes them.
func TestMerge_DirectoryReplaced(t *testing.T) {
	fault := func(m *merging, s storetest.Step, first bool) error {
		m.faults.moved.Store(true)
		if !first && (s.Op == "rename" || s.Op == "remove" || s.Op == "create") {
			m.t.Errorf("%v in the directory of another process", s)
		}
		return nil
	}
	atEachStep(t, fault, func(m *merging, s storetest.Step) {
		wantState(m.t, fmt.Sprint("replaced at ", s), m.journal, threeInputsState)
	})
}

// A merge that cannot read all of an input leaves every input as it is.
func TestMerge_UnreadableInput(t *testing.T) {
	change := func(edit func([]byte) []byte) func(*merging) {
		return func(m *merging) { m.disk.SetContent(segmentPath(2), edit(m.disk.Content(segmentPath(2)))) }
	}
	for name, spoil := range map[string]func(*merging){
		"a read error":     func(m *merging) { m.faults.reads.Store(2) },
		"a flipped bit":    change(func(b []byte) []byte { b[20] ^= 1; return b }),
		"no last newline":  change(func(b []byte) []byte { b[len(b)-1] ^= 1; return b }),
		"a line was added": change(func(b []byte) []byte { return append(b, "more\n"...) }),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := pauseMerge(t, threeInputs, "create")
				spoil(m)
				want := m.disk.Content(segmentPath(2))
				m.finish()
				if !strings.Contains(fmt.Sprint(names(m.disk.Disk)), "00000002.jsonl") ||
					!bytes.Equal(m.disk.Content(segmentPath(2)), want) {
					t.Fatal("the input was replaced")
				}
				wantState(t, "after the merge", m.journal, threeInputsState)
			})
		})
	}
}

// Every record is found in the output of a merge that is too large for one write, and for one update of the index.
func TestMerge_LargeOutput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := storetest.NewDisk()
		o := store.Options{FS: d, Sealed: 1 << 20, Memory: 1}
		h := storetest.NewHarness(t, open(t, "data", o))
		var want []events.Record
		var changes []events.Change
		for i := range 2 * 1500 { // each key twice
			r := events.Record{Key: fmt.Append(nil, i/2), Value: bytes.Repeat([]byte{'a' + byte(i%26)}, 800)}
			r.Version = h.Clock.Next()
			changes = append(changes, storetest.Write(r))
			if i%2 == 1 {
				want = append(want, r)
			}
		}
		must(h.Apply(changes...))
		h.Put("next", "segment")
		synctest.Wait()
		if !bytes.HasPrefix(d.Content(firstSegment), []byte(`{"segment":1,`)) {
			t.Fatal("no merge has completed")
		}

		for range 2 {
			for _, r := range want {
				h.Want(r)
			}
			mustClose(t, h.Store.(*store.Journal))
			h.Store = open(t, "data", o)
		}
	})
}
