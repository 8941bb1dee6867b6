package txn

import (
	"testing"
	"time"

	"dht/events"
	"dht/nodes/nodetest"
)

// wantChanged checks whether a watch has stopped s, which adds 1 to the absent key b.
func (f *fixture) wantChanged(s *script, want bool) {
	f.t.Helper()
	f.wantResult(s, nil)
	wantValue := "1"
	if want {
		wantValue = "-"
	}
	if got := f.plain("get b"); s.Changed != want || got != wantValue {
		f.t.Errorf("got Changed = %v and b = %s, want %v and %s", s.Changed, got, want, wantValue)
	}
}

// A watch notices every write of its key up to the commit, even one that restores the earlier state.
func TestWatch_NoticesWrites(t *testing.T) {
	for _, tt := range []struct {
		name, before, write string
		want                bool
	}{
		{"the same value", "set a 1", "get a", false},
		{"the same tombstone", "set a 1, del a", "get a", false},
		{"never written", "", "get a", false},
		{"another key", "set a 1", "set c 1", false},
		{"overwritten", "set a 1", "set a 1", true},
		{"deleted", "set a 1", "del a", true},
		{"created", "", "set a 1", true},
		{"created again", "set a 1, del a", "set a 1", true},
		{"created and deleted", "", "set a 1, del a", true},
		{"created and deleted again", "set a 1, del a", "set a 1, del a", true},
	} {
		for when, run := range map[string]func(*fixture, *script){
			"before the read": func(f *fixture, s *script) {
				f.plain(tt.write)
				f.run(s)
			},
			"before the commit": func(f *fixture, s *script) {
				f.during(s, tt.write)
				f.run(s)
			},
			"by a transaction": func(f *fixture, s *script) {
				f.run(f.script(tt.write))
				f.Wait()
				f.run(s)
			},
			"in the same group": func(f *fixture, s *script) { f.runAsGroup(f.script("get a, "+tt.write), s) },
		} {
			atOneAndThreeCopies(t, tt.name+" "+when, func(_ *testing.T, f *fixture) {
				f.plain(tt.before)
				s := f.script("add b 1")
				f.watch(s, "a")
				run(f, s)
				f.wantChanged(s, tt.want)
			})
		}
	}
}

func TestWatch_Cases(t *testing.T) {
	atOneAndThreeCopies(t, "the last of several keys changes", func(_ *testing.T, f *fixture) {
		s := f.script("add b 1")
		f.watch(s, "a c")
		f.plain("set c 1")
		f.run(s)
		f.wantChanged(s, true)
	})

	atOneAndThreeCopies(t, "the first of several keys changes", func(_ *testing.T, f *fixture) {
		s := f.script("add b 1")
		f.watch(s, "a c")
		f.plain("set a 1")
		f.run(s)
		f.wantChanged(s, true)
	})

	atOneAndThreeCopies(t, "the value expires", func(_ *testing.T, f *fixture) {
		f.plain("setex a 1")
		s := f.script("add b 1")
		f.watch(s, "a")
		f.Advance(2 * time.Second)
		f.run(s)
		f.wantChanged(s, true)
	})

	atOneAndThreeCopies(t, "the value expires after the group's read", func(t *testing.T, f *fixture) {
		f.plain("setex a 1")
		slow, s := f.script("get a"), f.script("get a")
		f.watch(s, "a")
		slow.then = func(*View) error {
			f.Advance(2 * time.Second)
			return nil
		}
		f.runAsGroup(slow, s)
		if !s.Changed {
			t.Errorf("the transaction has run, and read %q", s.replies)
		}
	})

	atOneAndThreeCopies(t, "a later member of the group does not watch", func(_ *testing.T, f *fixture) {
		s := f.script("add b 1")
		f.watch(s, "a")
		f.during(s, "set a 1, del a")
		f.runAsGroup(s, f.script("get a"))
		f.wantChanged(s, true)
	})
}

// A watch depends on writes by clients, and on whether those would have left a trace.
func TestWatch_WithoutWrites(t *testing.T) {
	inCluster(t, "the local copy is outdated", 3, func(_ *testing.T, f *fixture) {
		f.missWrite("set a 1", "set a 2")
		f.cut("linux")
		s := f.script("add b 1")
		f.watch(s, "a")
		f.cut()
		f.run(s)
		f.wantChanged(s, false)
	})

	inCluster(t, "another transaction locks and unlocks the key", 3, func(_ *testing.T, f *fixture) {
		f.plain("set a 1, del a")
		s := f.script("add b 1")
		f.watch(s, "a")
		f.run(f.script("del a, set c 1"))
		f.Wait()
		f.run(s)
		f.wantChanged(s, false)
	})

	inCluster(t, "the map changes while the key is absent", 1, func(_ *testing.T, f *fixture) {
		s := f.script("add b 1")
		f.watch(s, "a")
		f.Change(nodetest.Swapped(2))
		f.connect()
		s.batch = f.batch()
		f.run(s)
		f.wantChanged(s, true)
	})
}

// A tombstone may be purged after a minute. So by then a key without one counts as changed, unless the watch was
// renewed. A renewal never hides a write.
func TestWatch_Ages(t *testing.T) {
	const half = 30 * time.Second
	for _, tt := range []struct {
		name, before, write string
		renew, cut          bool
		want                bool
	}{
		{name: "a value", before: "set a 1"},
		{name: "a renewed value", before: "set a 1", renew: true},
		{name: "the same tombstone", before: "set a 1, del a"},
		{name: "no record", want: true},
		{name: "no record, renewed", renew: true},
		{name: "the renewal fails", renew: true, cut: true, want: true},
		{name: "overwritten before the renewal", before: "set a 1", write: "set a 2", renew: true, want: true},
		{name: "created and deleted before the renewal", write: "set a 1, del a", renew: true, want: true},
	} {
		atOneAndThreeCopies(t, tt.name, func(_ *testing.T, f *fixture) {
			f.plain(tt.before)
			s := f.script("add b 1")
			f.watch(s, "a")
			f.plain(tt.write)

			f.Advance(half)
			if tt.cut {
				f.cut("mac", "android")
			}
			if tt.renew {
				f.Renew(f.batch(), "", s.Watches)
			}
			f.cut()
			f.Advance(half)
			f.exchangeHeartbeats()

			f.run(s)
			f.wantChanged(s, tt.want)
		})
	}
}

// exchangeHeartbeats makes the nodes count each other as up after the clock has advanced.
func (f *fixture) exchangeHeartbeats() {
	for _, from := range f.Nodes {
		for _, to := range f.Nodes {
			to.HandleHeartbeat(from.Heartbeat(), events.PathNATS)
		}
	}
}

// A write that only the key's coordinator reveals counts too, and so does a failure to reach that node.
func TestHasChanged_AsksTheCoordinator(t *testing.T) {
	for _, reachable := range []bool{true, false} {
		inCluster(t, "a new tombstone", 3, func(t *testing.T, f *fixture) {
			s := f.script("")
			f.watch(s, "a")
			f.run(f.script("del a, set c 1"))
			f.Wait()
			a := attempts{batch: f.batch()}
			entries, err := a.readAll(keys("a"), events.Request{}, &footprint{})
			if err != nil {
				t.Fatal(err)
			}

			if reachable {
				f.plain("set a 1")
			} else {
				f.cut("mac", "android")
			}
			changed, err := f.hasChanged(f.batch(), &s.Watches[0], entries["a"])
			if !changed || (err == nil) != reachable {
				t.Errorf("reachable = %v: hasChanged() = %v, %v", reachable, changed, err)
			}
		})
	}
}
