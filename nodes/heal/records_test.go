package heal

import (
	"testing"
	"time"

	"dht/events"
	"dht/nodes/settings"
)

// A node closes the record of a removal before it has received the acknowledgment, and its write is the later one.
func TestRemovals_ClosingKeepsTheAcknowledgment(t *testing.T) {
	now := time.Now()
	operator := settings.New(func() time.Time { return now })
	node := settings.New(func() time.Time { return now.Add(time.Second) })
	save := func(s *settings.Store, r events.Removal) {
		t.Helper()
		if err := SaveRemoval(s, r); err != nil {
			t.Fatal(err)
		}
	}
	save(operator, events.Removal{Node: "pi", Epoch: 2, Acknowledged: true})
	save(node, events.Removal{Node: "pi", Epoch: 2, Closed: true})
	if err := node.Combine(operator.Entries()); err != nil {
		t.Fatal(err)
	}
	if got := Removals(node); len(got) != 1 || !got[0].Acknowledged || !got[0].Closed {
		t.Errorf("after combining the records are %+v, want one that is acknowledged and closed", got)
	}
	save(node, events.Removal{Node: "pi", Epoch: 4})
	if got := Removals(node); len(got) != 1 || got[0].Acknowledged {
		t.Errorf("after another removal the records are %+v, want one that is not acknowledged", got)
	}
}
