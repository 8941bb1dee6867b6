package coordinator_test

import (
	"errors"
	"strings"
	"testing"

	"dht/events"
)

// TestRounds_ChangeToHashTags is refused until every node has reported that it supports hash tags.
func TestRounds_ChangeToHashTags(t *testing.T) {
	r := newReplicas(t, 1)
	hear := func(older string) {
		for name, n := range r.Nodes {
			info := n.Info()
			info.HashTags = info.HashTags && name != older
			if err := r.Nodes["linux"].HandlePeerInfo(info, events.PathNATS); err != nil {
				t.Fatal(err)
			}
		}
	}
	next := r.Map.Cluster()
	next.Epoch, next.HashTags = 2, true
	hear("mac")
	if m, err := r.rounds["linux"].ChangeMap(next); !errors.Is(err, events.ErrRefused) ||
		!strings.Contains(err.Error(), "mac") || m.ID() != r.Map.ID() {
		t.Errorf("beside an older node: map %s, %v", m.ID(), err)
	}
	hear("")
	if m, err := r.rounds["linux"].ChangeMap(next); err != nil || !m.HashTags() {
		t.Errorf("after its upgrade: map %s, %v", m.ID(), err)
	}
}
