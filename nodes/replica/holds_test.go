package replica_test

import (
	"testing"

	"dht/events"
	"dht/nodes/replica"
)

// holdAt returns the request for a hold with the given priority, where 0 is none.
func holdAt(priority byte, shared bool) *events.Request {
	return &events.Request{Update: events.UpdateRead, Reserve: true, Priority: events.Version{priority}, Shared: shared}
}

func TestHolds_Order(t *testing.T) {
	const shared, exclusive = true, false
	for _, tt := range []struct {
		name            string
		holder, next    *events.Request
		admits, refuses bool // the hold of next, and its lock
	}{
		{"an older writer", holdAt(2, exclusive), holdAt(1, exclusive), true, false},
		{"the holder itself", holdAt(2, exclusive), holdAt(2, exclusive), true, false},
		{"a younger writer", holdAt(2, exclusive), holdAt(3, exclusive), false, true},
		{"a younger writer after a reader", holdAt(2, shared), holdAt(3, exclusive), false, true},
		{"a younger reader after a writer", holdAt(2, exclusive), holdAt(3, shared), false, true},
		{"a younger reader after a reader", holdAt(2, shared), holdAt(3, shared), true, true},
		{"no priority", holdAt(2, exclusive), holdAt(0, exclusive), false, true},
		{"a holder without a priority", holdAt(0, exclusive), holdAt(3, exclusive), true, false},
		{"neither has a priority", holdAt(0, exclusive), holdAt(0, exclusive), false, false},
	} {
		var h replica.Holds
		h.Begin(tt.holder)
		lock := events.Request{Update: events.UpdateSet, If: events.IfAbsent, Raw: true, Priority: tt.next.Priority}
		if admits, refuses := h.Admits(tt.next), h.Refuses(&lock); admits != tt.admits || refuses != tt.refuses {
			t.Errorf("%s: Admits = %t, Refuses = %t; want %t, %t", tt.name, admits, refuses, tt.admits, tt.refuses)
		}
	}
}

// Readers cannot keep a key held for ever by taking turns.
func TestHolds_ReadersDoNotStarveWriters(t *testing.T) {
	var h replica.Holds
	h.Begin(holdAt(2, true))
	expire := h.Begin(holdAt(3, true))
	h.End(holdAt(2, true))
	if h.Admits(holdAt(4, true)) || !h.Admits(holdAt(1, true)) {
		t.Error("after the first reader has left, want only an older one to be admitted")
	}

	expire()
	h.Begin(holdAt(4, true))
	if !h.Admits(holdAt(5, true)) {
		t.Error("after all readers have left, the next ones do not share the key")
	}
}

// A hold refuses only the conditional writes of transactions. A fence that it refused would look like a missing lock.
func TestHolds_OtherRequests(t *testing.T) {
	var h replica.Holds
	h.Begin(holdAt(2, false))
	for name, r := range map[string]events.Request{
		"a fence":                 {Update: events.UpdateRead, Raw: true, Fence: events.Version{1}},
		"a check within a step":   {Update: events.UpdateRead, Raw: true, If: events.IfAbsent},
		"an unconditional write":  {Update: events.UpdateSet, Raw: true},
		"a write that is not raw": {Update: events.UpdateSet, If: events.IfAbsent, Priority: events.Version{3}},
		"an older ordinary write": {Update: events.UpdateSet, Priority: events.Version{1}},
	} {
		if h.Refuses(&r) || h.Admits(&r) {
			t.Errorf("%s: Refuses = %t, Admits = %t; want neither", name, h.Refuses(&r), h.Admits(&r))
		}
	}
}
