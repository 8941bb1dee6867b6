package txn

import (
	"testing"
	"time"

	"dht/events"
	"dht/nodes/paxos"
)

// recallable returns a transaction that its sender may recall. Its Until lies the given time ahead.
func (f *fixture) recallable(list string, ahead time.Duration) *script {
	s := f.script(list)
	s.batch.Until = events.LastAt(f.node.Clock.Next().Time().Add(ahead))
	return s
}

// fence gives a key a ballot above the Until of s, and leaves its value and version unchanged.
func (f *fixture) fence(key string, s *script) {
	f.t.Helper()
	r := paxos.Fence([]byte(key), s.batch.Until)
	r.Raw = true
	if _, err := do(f.byName["mac"].NewBatch(func() {}, func() {}), "", events.OpUpdate, r); err != nil {
		f.t.Fatal(err)
	}
}

func TestRun_Until(t *testing.T) {
	for _, tt := range []struct {
		name, script, fenced string
		want                 error
		values               string
	}{
		{"one key", "set a 2", "a", events.ErrLate, "1 1"},
		{"a delete", "del a", "a", events.ErrLate, "1 1"},
		{"the primary", "set a 2, set b 2", "a", events.ErrLate, "1 1"},
		{"a secondary", "set a 2, set b 2", "b", events.ErrLate, "1 1"},
		{"beside a read", "get a, set b 2", "b", events.ErrLate, "1 1"},
		{"an absent key", "set a 2, set m 2", "m", events.ErrLate, "1 1"},
		{"a key that is only read", "get a, set b 2", "a", nil, "1 2"},
		{"another key", "set a 2, set b 2", "c", nil, "2 2"},
	} {
		inCluster(t, tt.name, 3, func(t *testing.T, f *fixture) {
			f.plain("set a 1, set b 1")
			s := f.recallable(tt.script, time.Second)
			f.fence(tt.fenced, s)

			f.run(s)
			f.wantResult(s, tt.want)
			f.wantValues(tt.values)
		})
	}
}

// A recalled transaction fails alone, whether it leads its group or not.
func TestGroupCommit_RecalledMember(t *testing.T) {
	for name, position := range map[string]int{"leader": 0, "member": 1, "last": 2} {
		for keys, list := range map[string]string{"one key": "append a x", "two keys": "append a x, set b x"} {
			inCluster(t, name+"/"+keys, 3, func(t *testing.T, f *fixture) {
				f.plain("set a 0, set b 0")
				group := []*script{f.script("append a 1"), f.script("append a 1"), f.script("append a 1")}
				recalled := f.recallable(list, time.Second)
				group[position] = recalled
				f.fence("a", recalled)

				f.runAsGroup(group...)
				for _, s := range group {
					if s != recalled {
						f.wantResult(s, nil)
					}
				}
				f.wantResult(recalled, events.ErrLate)
				f.wantValues("011 0")
			})
		}
	}
}

// The commit of a group has the lowest Until of its members, in whichever order they come.
func TestGroupCommit_LowestUntil(t *testing.T) {
	for name, position := range map[string]int{"first": 0, "second": 1} {
		inCluster(t, name, 3, func(t *testing.T, f *fixture) {
			f.plain("set a 0")
			group := []*script{f.recallable("set b 1, get a", time.Minute), f.recallable("set b 1, get a", time.Minute)}
			recalled := f.recallable("append a x", time.Second)
			group[position] = recalled
			f.fence("a", recalled)

			f.runAsGroup(group...)
			f.wantResult(recalled, events.ErrLate)
			if got := f.plain("get a"); got != "0" {
				t.Errorf("a is %q, want 0", got)
			}
		})
	}
}

// One copy has no ballots, so nothing shows whether a transaction was recalled before the map changed.
func TestRun_UntilAtOneCopy(t *testing.T) {
	for _, list := range []string{"set a 2", "del a", "set a 2, set b 2", "get a, del b"} {
		inCluster(t, list, 1, func(t *testing.T, f *fixture) {
			f.plain("set a 1, set b 1")
			s := f.recallable(list, time.Minute)

			f.run(s)
			f.wantResult(s, events.ErrLate)
			f.wantValues("1 1")
		})
	}
}

// A write outside a transaction is refused wherever its Until cannot be checked.
func TestBatch_UntilIsRefused(t *testing.T) {
	for copies, list := range map[events.Copies]string{
		1: "set a 2,del a,append a 2,add a 2,expire a,rename a b",
		3: "rename a b",
	} {
		for _, command := range commands(list) {
			inCluster(t, command, copies, func(t *testing.T, f *fixture) {
				f.plain("set a 1")
				op, r := parse(command)
				if got := describe(do(f.recallable("", time.Minute).batch, "", op, r)); got != string(events.ErrLate) {
					t.Errorf("got %q, want a refusal as late", got)
				}
				f.wantValues("1 -")
			})
		}
	}
}
