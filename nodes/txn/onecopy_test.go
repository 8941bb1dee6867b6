package txn

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/placement"
	"dht/nodes/replica"
)

// A transaction that needs a node which is off leaves its other keys alone.
func TestOneCopy_OwnerIsOff(t *testing.T) {
	inCluster(t, "set", 1, func(t *testing.T, f *fixture) {
		f.cut("mac")
		s := f.script("set l 1, set m 1")
		f.run(s)

		f.wantResult(s, events.ErrOwnerOffline)
		if r, err := f.node.Store.Get([]byte("l")); err != nil || r.Known() {
			t.Errorf("l is %+v, %v; want no record", r, err)
		}
	})
}

// commitWithoutRelease sets l1 and m1 to 1, but leaves both locked. l1 is the primary.
func (f *fixture) commitWithoutRelease() {
	f.intercept(func(to string, _ events.Op, r *events.Request) error {
		if isRelease := r.Update == events.UpdateSet && r.Expires != events.IntentExpires; isRelease && to == "mac" {
			return errCut
		}
		return nil
	})
	s := f.script("set l1 1, set m1 1")
	f.run(s)
	f.wantResult(s, nil)
	f.cut()
}

func (f *fixture) loseMacAfterCommit() {
	f.commitWithoutRelease()
	f.cut("mac")
	f.Lose("mac")
}

// A committed primary that waits for a node can be read alone. Any other transaction on it fails at its first attempt.
func TestOneCopy_StuckPrimary(t *testing.T) {
	for list, wantStuck := range map[string]bool{
		"get l1":            false,
		"set l1 2":          true,
		"get l1, set l2 2":  true,
		"set l1 2, set a 2": true,
	} {
		inCluster(t, list, 1, func(t *testing.T, f *fixture) {
			f.loseMacAfterCommit()
			s := f.script(list)
			f.run(s)

			if replica.IsStuck(s.runResult) != wantStuck || s.attempts != 1 || !wantStuck && s.replies != "1" {
				t.Errorf("got %q and %v after %d attempts", s.replies, s.runResult, s.attempts)
			}
			if r, _ := f.node.Store.Get([]byte("l1")); !r.IsIntent() {
				t.Errorf("l1 is %+v, want the proof of the commit", r)
			}
		})
	}
}

// A request that times out names the node that it has waited for, even if that does not count as down yet.
func TestOneCopy_TimeoutNamesTheNode(t *testing.T) {
	inCluster(t, "set", 1, func(t *testing.T, f *fixture) {
		f.RunClock()
		f.commitWithoutRelease()
		f.cut("mac")

		op, r := parse("set l1 2")
		r.Left = 1500
		answers := make(chan events.Answer, 1)
		f.node.Do(op, []events.Request{r}, func(a []events.Answer) { answers <- a[0] })
		if a := <-answers; !replica.IsStuck(a.Err()) || !strings.Contains(a.Error, "mac is unavailable") {
			t.Errorf("got %v, want an error that names mac", a.Err())
		}
	})
}

// A transaction does not fail for the stuck key of another one in its group.
func TestOneCopy_StuckKeySplitsGroup(t *testing.T) {
	inCluster(t, "group", 1, func(t *testing.T, f *fixture) {
		f.loseMacAfterCommit()
		leader := f.script("add l2 1")
		stuck := f.script("add l2 10, set l1 2")
		healthy := f.script("add l2 100")
		proceed := make(chan struct{})
		leader.then = func(*View) error {
			<-proceed
			return nil
		}

		for _, s := range []*script{leader, stuck, healthy} {
			go func() { s.runResult = f.Run(s.batch, events.LevelQuorum, &s.Txn) }()
			synctest.Wait()
		}
		close(proceed)
		synctest.Wait()

		if err := errors.Join(leader.runResult, healthy.runResult); err != nil || !replica.IsStuck(stuck.runResult) {
			t.Errorf("the healthy transactions got %v, and the stuck one %v", err, stuck.runResult)
		}
		if got := f.plain("get l2"); got != "101" {
			t.Errorf("l2 is %s, want 101", got)
		}
	})
}

// A transaction at one owner does not overwrite a lock that has appeared since its read. It reads again.
func TestOneCopy_StepMeetsLock(t *testing.T) {
	inCluster(t, "step", 1, func(t *testing.T, f *fixture) {
		f.RunClock()
		f.plain("set l1 0")
		s := f.script("add l1 10, add l2 10")
		s.then = func(*View) error {
			if s.attempts == 1 {
				f.commitWithoutRelease()
			}
			return nil
		}
		f.run(s)

		f.wantResult(s, nil)
		if got := f.plain("get l1, get l2, get m1"); got != "11 10 1" {
			t.Errorf("the keys are %q, want %q", got, "11 10 1")
		}
	})
}

// A transaction that was planned for one owner commits all the same if the map changes just before its commit.
func TestOneCopy_MapChangesBeforeStep(t *testing.T) {
	inCluster(t, "step", 1, func(t *testing.T, f *fixture) {
		f.RunClock()
		three, err := placement.New(nodetest.Three(2, 3))
		if err != nil {
			t.Fatal(err)
		}
		f.intercept(func(_ string, _ events.Op, r *events.Request) error {
			if r.Update == events.UpdateStep && f.node.Map() != three {
				for _, n := range f.Nodes {
					_ = n.AdoptMap(three, []*placement.Map{f.Map})
				}
				for _, from := range f.Nodes {
					for _, to := range f.Nodes {
						_ = to.HandlePeerInfo(from.Info(), events.PathNATS)
					}
				}
			}
			return nil
		})

		s := f.script("add m1 1, add m2 1")
		f.run(s)
		f.wantResult(s, nil)
		if got := f.plain("get m1, get m2"); got != "1 1" || s.attempts < 2 {
			t.Errorf("the keys are %q after %d attempts, want %q after a second one", got, s.attempts, "1 1")
		}
	})
}
