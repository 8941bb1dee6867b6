package paxos_test

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"dht/events"
)

// A change to hash tags is rejected until every node has reported that it supports them.
func TestProposer_ChangeToHashTags(t *testing.T) {
	r := newReplicas(t, 1)
	exchangeInfo := func(older string) {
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
	exchangeInfo("mac")
	if m, err := r.proposers["linux"].ChangeMap(next); !errors.Is(err, events.ErrRefused) ||
		!strings.Contains(err.Error(), "mac") || m.ID() != r.Map.ID() {
		t.Errorf("with an older node: got map %s, %v; want ErrRefused that names mac", m.ID(), err)
	}
	exchangeInfo("")
	if m, err := r.proposers["linux"].ChangeMap(next); err != nil || !m.HashTags() {
		t.Errorf("after its upgrade: got map %s, %v; want hash tags", m.ID(), err)
	}
}

// Beside an older release, both the proposer and a voter refuse to confine a node.
func TestProposer_ConfineBesideOlderNode(t *testing.T) {
	for _, supported := range []bool{false, true} {
		r := newReplicas(t, 1)
		linux := r.Nodes["linux"]
		for _, n := range r.Nodes {
			info := n.Info()
			info.Confines = supported
			if err := linux.HandlePeerInfo(info, events.PathNATS); err != nil {
				t.Fatal(err)
			}
		}
		next := r.Map.Cluster()
		next.Epoch, next.Nodes[1].Rule = 2, "nothing"
		value, _ := json.Marshal(next)
		votes := make(chan events.Answer, 1)
		linux.Do(events.OpAccept, []events.Request{{Value: value, Map: r.Map.ID(), Version: linux.Clock.Next()}},
			func(a []events.Answer) { votes <- a[0] })
		if vote := <-votes; (vote.Status == events.StatusStored) != supported {
			t.Errorf("supported is %t, and the vote is %+v", supported, vote)
		}
		if m, err := r.proposers["linux"].ChangeMap(next); m.Confined("mac") != supported {
			t.Errorf("supported is %t: map %s, %v", supported, m.ID(), err)
		}
	}
}
