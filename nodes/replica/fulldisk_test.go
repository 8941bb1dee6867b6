package replica_test

import (
	"slices"
	"testing"

	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/replica"
)

// reserveOnlyStore stands for a full disk. It refuses a message unless each change is a write-back, or has the key
// "l-locked".
type reserveOnlyStore struct{ replica.Store }

func (reserveOnlyStore) IsFull() bool { return true }

func (s reserveOnlyStore) Apply(changes []events.Change, done func(error)) {
	isValue := func(c events.Change) bool { return !c.WriteBack && string(c.Key) != "l-locked" }
	if slices.ContainsFunc(changes, isValue) {
		done(events.ErrReadOnly)
		return
	}
	s.Store.Apply(changes, done)
}

// statusesOf sends one message to a node, and returns the status of each answer.
func statusesOf(n *replica.Node, op events.Op, reqs ...events.Request) (statuses []events.Status) {
	answered := make(chan struct{})
	n.Do(op, reqs, func(answers []events.Answer) {
		for _, a := range answers {
			statuses = append(statuses, a.Status)
		}
		close(answered)
	})
	<-answered
	return statuses
}

// A release succeeds although the values in the same message do not fit.
func TestFullDisk_ReleaseBesideValues(t *testing.T) {
	linux := nodetest.NewCluster(t, nodetest.Three(1, 1)).Nodes["linux"]
	set := func(key string, expires int64) events.Request {
		return events.Request{Key: []byte(key), Update: events.UpdateSet, Value: []byte("v"), Expires: expires, Raw: true}
	}
	statusesOf(linux, events.OpUpdate, set("l-locked", events.IntentExpires))
	linux.Store = reserveOnlyStore{linux.Store}

	got := statusesOf(linux, events.OpUpdate, set("l1", 0), set("l2", 0), set("l-locked", 0), set("l3", 0))
	want := []events.Status{events.StatusReadOnly, events.StatusReadOnly, events.StatusStored, events.StatusReadOnly}
	if !slices.Equal(got, want) || linux.HoldsIntent([]byte("l-locked")) {
		t.Errorf("got %v, want %v and no lock", got, want)
	}
}

// A full disk takes a write-back only if a quorum needs it.
func TestFullDisk_WriteBack(t *testing.T) {
	for _, tt := range []struct {
		name   string
		copies events.Copies
		cause  events.Cause
		repair bool
		lost   []string
		want   events.Status
	}{
		{"two copies", 2, events.CauseCopy, false, nil, events.StatusStored},
		{"three copies", 3, events.CauseCopy, false, nil, events.StatusReadOnly},
		{"three copies, of which one is down", 3, events.CauseCopy, false, []string{"mac"}, events.StatusStored},
		{"a client's write", 2, events.CauseWrite, false, nil, events.StatusReadOnly},
		{"repair", 2, events.CauseCopy, true, nil, events.StatusReadOnly},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := nodetest.NewCluster(t, nodetest.Three(1, tt.copies))
			for _, name := range tt.lost {
				c.Lose(name)
			}
			linux := c.Nodes["linux"]
			linux.Store = reserveOnlyStore{linux.Store}

			value := events.Request{Key: []byte("l1"), Value: []byte("v"), Version: linux.Clock.Next()}
			copied := value
			copied.Key = []byte("l2")
			copied.Cause = tt.cause
			copied.Repair = tt.repair
			got := statusesOf(linux, events.OpAccept, value, copied)
			if want := []events.Status{events.StatusReadOnly, tt.want}; !slices.Equal(got, want) {
				t.Errorf("got %v, want %v", got, want)
			}
		})
	}
}

// A node that cannot write reports its locked keys, whether or not a request has met them.
func TestFullDisk_LockedKeysAreReported(t *testing.T) {
	linux := nodetest.NewCluster(t, nodetest.Three(1, 1)).Nodes["linux"]
	lock := events.Request{Key: []byte("l"), Update: events.UpdateSet, Expires: events.IntentExpires, Raw: true}
	statusesOf(linux, events.OpUpdate, lock)

	for diskErr, want := range map[error]int{nil: 0, events.ErrReadOnly: 1} {
		linux.CheckStore = func() error { return diskErr }
		if got := linux.Info().UnresolvedKeys; got != want {
			t.Errorf("with the disk error %v, UnresolvedKeys = %d, want %d", diskErr, got, want)
		}
	}
}

// decidingStore decides all changes, and then fails to store them.
type decidingStore struct{ replica.Store }

func (s decidingStore) Apply(changes []events.Change, done func(error)) {
	for _, c := range changes {
		current, _ := s.Get(c.Key)
		c.Decide(current)
	}
	done(events.ErrReadOnly)
}

// A lock whose release has failed stays known, and one that has failed itself is not reported.
func TestFullDisk_FailedWritesChangeNoLock(t *testing.T) {
	linux := nodetest.NewCluster(t, nodetest.Three(1, 1)).Nodes["linux"]
	set := func(key string, expires int64) events.Request {
		return events.Request{Key: []byte(key), Update: events.UpdateSet, Expires: expires, Raw: true}
	}
	statusesOf(linux, events.OpUpdate, set("l1", events.IntentExpires))
	linux.Store = decidingStore{linux.Store}
	linux.CheckStore = func() error { return events.ErrReadOnly }

	statusesOf(linux, events.OpUpdate, set("l1", 0), set("l2", events.IntentExpires))
	if known, count := linux.HoldsIntent([]byte("l1")), linux.Info().UnresolvedKeys; !known || count != 1 {
		t.Errorf("l1 is known as locked: %t, UnresolvedKeys = %d; want true and 1", known, count)
	}
}
