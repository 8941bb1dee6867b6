package quorum_test

import (
	"errors"
	"testing"
	"time"

	"dht/events"
	"dht/events/quorum"
)

func TestTally_LateReadOfAMovingKey(t *testing.T) {
	owner := events.Answer{Node: "linux", Status: events.StatusAbsent, Owner: 1, AlsoAsk: []string{"mac"}}
	for _, tt := range []struct {
		earlier events.Status // the answer of mac, the previous owner
		late    bool
		want    error
	}{
		{events.StatusNotStored, false, events.ErrNotFound},
		{events.StatusNotStored, true, events.ErrStaleMap}, // mac may have handed the record over meanwhile
		{events.StatusFound, true, nil},
	} {
		tally := quorum.New(quorum.Question{Op: events.OpGet, Nodes: nodes, Owners: []string{"linux"},
			Late: func() bool { return tt.late }})
		tally.Add(owner)
		tally.Add(events.Answer{Node: "mac", Status: tt.earlier})
		if err := tally.Outcome().Err; !errors.Is(err, tt.want) {
			t.Errorf("%s, late %t: %v, want %v", tt.earlier, tt.late, err, tt.want)
		}
	}
}

func TestIsLate(t *testing.T) {
	begun := time.Now()
	if quorum.IsLate(begun, begun.Add(quorum.MaxMovingRead)) || !quorum.IsLate(begun, begun.Add(5*time.Second)) {
		t.Error("IsLate does not use MaxMovingRead as its limit")
	}
}
