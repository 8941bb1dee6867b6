package bus

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/nodes/members"
)

const (
	probeTimeout    = 250 * time.Millisecond
	firstProbeDelay = 5 * time.Millisecond  // after the first query; each later pause doubles
	duplicateGrace  = 80 * time.Millisecond // for a duplicate of this node to answer after all other nodes
)

// probe is the state of the check for conflicts that precedes serving.
type probe struct {
	*handshake
	since      time.Time // by the node's clock
	hasPeers   bool      // the map has other nodes
	maybeTaken bool      // some node considers this node's name to be up
}

// probe checks for conflicts until every node that can answer has answered, or until probeTimeout. It waits longer for
// a node to confirm a reported conflict.
func (h *handshake) probe(ctx context.Context) error {
	p := probe{handshake: h, since: h.server.node.Clock.Now()}
	p.hasPeers = len(p.unanswered()) > 0
	begun, pause := time.Now(), firstProbeDelay
	retry, timer := time.NewTimer(0), time.NewTimer(probeTimeout)
	defer retry.Stop()
	defer timer.Stop()
	complete, done := false, false
	for !done || h.awaitsConfirmation(time.Now()) && time.Since(begun) < probeTimeout+confirmTimeout {
		select {
		case msg := <-h.answers:
			if err := p.handleAnswer(msg); err != nil {
				return err
			}
		case <-retry.C:
			h.queryAll()
			retry.Reset(pause)
			pause *= 2
		case <-timer.C:
			done = true
		case <-ctx.Done():
			return nil
		}
		if !complete && p.allAnswered() {
			complete, done = true, !p.maybeTaken
			timer.Reset(duplicateGrace)
		}
	}
	return nil
}

// handleAnswer handles an answer during the probe. An error means that the node cannot join this bus.
func (p *probe) handleAnswer(msg *nats.Msg) error {
	info, conflict := p.checkAnswer(msg)
	switch {
	case info.Node == "", p.server.node.AdoptMapAsNonMember(info):
	case conflict == nil: // a node that considers this one down has seen no duplicate
		p.maybeTaken = p.maybeTaken || !slices.Contains(info.Down, p.server.node.Name)
	case errors.Is(conflict, members.ErrNewerMap):
		p.server.node.AdoptNewerMap(info) // a newer map is adopted, not treated as a conflict
	default:
		return conflict
	}
	return nil
}

// allAnswered reports whether every other node in the map that can answer has done so. On external NATS servers there
// may be unknown processes, so it is never true there for a map with a single node.
func (p *probe) allAnswered() bool {
	absent, silent := p.server.Absent, p.unanswered()
	if absent == nil {
		return p.hasPeers && len(silent) == 0
	}
	return !slices.ContainsFunc(silent, func(name string) bool { return !absent(name) })
}

func (p *probe) unanswered() []string { return p.members.Silent(events.PathNATS, p.since) }
