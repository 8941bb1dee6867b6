package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/txn"
)

// readSnapshot reads keys in a read-only transaction of a node, and returns their values.
func (s *scenario) readSnapshot(t *testing.T, node string, keys ...[]byte) (values []string) {
	t.Helper()
	read := &txn.Txn{ReadOnly: true, Do: func(v *txn.View) error {
		values = nil
		for i, key := range keys {
			v.Submit(events.OpGet, events.Request{Key: key})
			a, _ := v.Outcome(i)
			values = append(values, string(a.Value))
		}
		return nil
	}}
	read.Add(keys...)
	if err := s.transact(node, read); err != nil {
		t.Fatal(err)
	}
	return values
}

// countGets counts how often other nodes are asked for key.
func (s *scenario) countGets(key []byte) *int {
	return s.countPackets(func(p *packet) bool { return p.op == events.OpGet && p.isFor(key) })
}

// plantValue puts a new record of key on the disks of nodes, and returns it.
func (s *scenario) plantValue(key []byte, value string, names ...string) events.Record {
	r := s.newRecord(value)
	r.Key = key
	s.plantRecord(r, names...)
	return r
}

func (s *scenario) plantRecord(r events.Record, names ...string) {
	for _, name := range names {
		s.machine(name).disk.records[string(r.Key)] = r
	}
}

// keyOf returns a key that has the given owners, in any order.
func (s *scenario) keyOf(owners ...int) []byte {
	for i := 0; ; i++ {
		key := fmt.Append(nil, "key", i)
		if slices.Equal(slices.Sorted(slices.Values(s.latestMap.Owners(key, nil))), owners) {
			return key
		}
	}
}

func TestScenario_SnapshotInOneRoundTrip(t *testing.T) {
	for n, want := range map[int]int{2: 1, events.MaxAtomicReads: 1, events.MaxAtomicReads + 1: 2} {
		s := newScenario(t, 3, 3)
		var keys [][]byte
		for i := range n {
			keys = append(keys, fmt.Append(nil, i))
			s.plantValue(keys[i], "v", "n1", "n2", "n3")
		}
		gets := s.countGets(keys[0])

		values := s.readSnapshot(t, "n3", keys...)
		if *gets != want || !slices.Equal(values, slices.Repeat([]string{"v"}, n)) {
			t.Errorf("%d keys: got %q in %d round trips, want %d", n, values, *gets, want)
		}
	}
}

// The keys are read a second time unless the local node and one message to one other owner have covered them.
func TestScenario_SnapshotNeedsOneOtherOwner(t *testing.T) {
	for name, keysOf := range map[string]func(s *scenario) [][]byte{
		"two other owners": func(s *scenario) [][]byte { return [][]byte{s.keyOf(0, 1, 2), s.keyOf(0, 3, 4)} },
		"no local copies": func(s *scenario) [][]byte {
			key := s.keyOf(1, 2, 3)
			for i := 0; ; i++ {
				other := fmt.Append(nil, i)
				if slices.Equal(s.latestMap.Owners(other, nil), s.latestMap.Owners(key, nil)) {
					return [][]byte{key, other}
				}
			}
		},
		"no connection": func(s *scenario) [][]byte {
			s.params.duplicate = 1e-9 // as on the bus
			return [][]byte{s.key, s.other}
		},
	} {
		s := newScenario(t, 5, 3)
		keys := keysOf(s)
		gets := s.countGets(keys[0])
		perRead := 1
		if name == "no local copies" {
			perRead = 2
		}

		s.readSnapshot(t, "n1", keys...)
		if *gets != 2*perRead {
			t.Errorf("%s: the key was requested %d times, want %d", name, *gets, 2*perRead)
		}
	}
}

// The write of the second key has reached only n3, which reads both keys. The first key is then written on n3 and n2,
// and only afterwards does the second reach n1. So the first key has never been old while the second was new.
func TestScenario_SnapshotMeetsLocalWrite(t *testing.T) {
	s := newScenario(t, 3, 3)
	s.plantValue(s.key, "old", "n1", "n2", "n3")
	s.plantValue(s.other, "old", "n1", "n2", "n3")
	unfinished := s.plantValue(s.other, "new", "n3")
	s.machine("n1").suspend(10 * time.Millisecond)
	s.after(5*time.Millisecond, func() {
		s.plantValue(s.key, "new", "n3", "n2")
		s.plantRecord(unfinished, "n1")
	})

	if got := s.readSnapshot(t, "n3", s.key, s.other); !slices.Equal(got, []string{"new", "new"}) {
		t.Errorf("got %q, want both new values", got)
	}
}

// n3 lacks a write of the second key, and so reads that key again. By then the first and the second key have changed,
// in that order.
func TestScenario_SnapshotOfOwnersThatDisagree(t *testing.T) {
	s := newScenario(t, 3, 3)
	s.plantValue(s.key, "old", "n1", "n2", "n3")
	s.plantValue(s.other, "older", "n3")
	s.plantValue(s.other, "old", "n1", "n2")
	s.network.tap = func(l link, op events.Op, _, answer []byte) {
		if op == events.OpGet && answer != nil {
			s.network.tap = nil
			s.plantValue(s.key, "new", "n1", "n2")
			s.plantValue(s.other, "new", "n1", "n2")
		}
	}

	if got := s.readSnapshot(t, "n3", s.key, s.other); !slices.Equal(got, []string{"new", "new"}) {
		t.Errorf("got %q, want both new values", got)
	}
}

// The first read of an expired key writes its tombstone. The second read must not take that for a change.
func TestScenario_SnapshotOfExpiredKey(t *testing.T) {
	s := newScenario(t, 3, 3)
	s.plantExpired(time.Minute)
	holds := 0
	tombstones := s.countPackets(func(p *packet) bool {
		if p.Reserve {
			holds++
		}
		return p.op == events.OpAccept && p.Cause == events.CauseExpiry
	})

	values := s.readSnapshot(t, "n3", s.key, s.other)
	if !slices.Equal(values, []string{"", ""}) || holds > 0 || *tombstones != 2 {
		t.Errorf("got %q after %d holds and %d tombstones; want no hold, and one for each other owner",
			values, holds, *tombstones)
	}
}
