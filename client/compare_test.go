package client

import (
	"testing"

	"dht/events"
	"dht/nodes/placement"
)

// An owner that has missed a delete still lists the version that the view has. That must not confirm the key.
func TestDifferences_ReadsWhatTheListingDoesNotProve(t *testing.T) {
	c := New(nil, Options{})
	defer c.cancel()
	known := events.KeyInfo{Key: []byte("k"), Version: c.clock.Next(), Bytes: 1}
	for _, tt := range []struct {
		agreed, moving bool
		reads          int
	}{{true, false, 0}, {false, false, 1}, {true, true, 1}} {
		v := newView(c, WatchOptions{}, nil)
		v.update(Change{Type: events.EventPut, Key: known.Key, Version: known.Version})
		v.round++
		d := v.differences(&lister{names: []string{"a"}, moving: tt.moving},
			[]placement.Listed{{KeyInfo: known, Nodes: []int{0}, Agreed: tt.agreed}})
		if len(d.unknown) != tt.reads || len(d.known) > 0 || len(v.unconfirmed()) != tt.reads {
			t.Errorf("%+v: %d keys to read, %d changes, %d unconfirmed", tt, len(d.unknown), len(d.known), len(v.unconfirmed()))
		}
	}
}

// A key that a transaction has locked is listed as empty, whatever its value.
func TestDifferences_ReadsAnEmptyValue(t *testing.T) {
	_, v := newTestMirror(t)
	v.o.Values = 0 // otherwise every value that the listing lacks is read
	listed := placement.Listed{Key: []byte("k"), Nodes: []int{0}, Agreed: true}
	d := v.differences(&lister{names: []string{"a"}}, []placement.Listed{listed})
	if d.known != nil {
		t.Errorf("the view takes %+v from the listing", d.known)
	}
}
