package paxos_test

import (
	"testing"
	"testing/synctest"

	"dht/events"
	"dht/nodes/replica"
)

// fullStore refuses every change.
type fullStore struct{ replica.Store }

func (s fullStore) Apply(changes []events.Change, done func(error)) {
	var err error
	for _, c := range changes {
		current, _ := s.Get(c.Key)
		if _, write := c.Decide(current); write {
			err = events.ErrReadOnly
		}
	}
	done(err)
}

// A write is refused if no owner can store it. If one owner has stored it, the outcome is unknown.
func TestProposer_FullDisks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for want, full := range map[events.Code][]string{
			events.ErrReadOnly: {"linux", "mac", "android"},
			events.ErrUnknown:  {"linux", "mac"},
		} {
			r := newReplicas(t, 3)
			for _, name := range full {
				r.Nodes[name].Store = fullStore{r.Nodes[name].Store}
			}
			if a := r.do(t, "linux", events.OpPut, events.Request{Key: []byte("l1"), Value: []byte("v")}); a.Code != want {
				t.Errorf("with full disks on %v: %+v, want %s", full, a, want)
			}
		}
	})
}
