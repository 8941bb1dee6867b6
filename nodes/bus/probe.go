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
	firstProbeDelay = 5 * time.Millisecond  // after the first question; each later pause is twice as long
	duplicateGrace  = 80 * time.Millisecond // in which another process of this name speaks after all others
)

// probe is what a node hears before it answers anything itself.
type probe struct {
	*handshake
	since      time.Time // by the node's clock
	hasPeers   bool      // are in the map
	maybeTaken bool      // somebody does not hold this node's name for down
}

// probe listens for conflicts: until everybody has spoken who can, or until probeFor is
// over. Whoever is said to be in conflict is asked, and waited for.
func (h *handshake) probe(ctx context.Context) error {
	p := probe{handshake: h, since: h.server.node.Clock.Now()}
	p.hasPeers = len(p.unanswered()) > 0
	begun, pause := time.Now(), firstProbeDelay
	again, enough := time.NewTimer(0), time.NewTimer(probeTimeout)
	defer again.Stop()
	defer enough.Stop()
	for heard, over := false, false; !over || h.awaitsConfirmation(time.Now()) && time.Since(begun) < probeTimeout+confirmTimeout; {
		select {
		case msg := <-h.answers:
			if err := p.handleAnswer(msg); err != nil {
				return err
			}
		case <-again.C:
			h.queryAll()
			again.Reset(pause)
			pause *= 2
		case <-enough.C:
			over = true
		case <-ctx.Done():
			return nil
		}
		if !heard && p.allAnswered() {
			heard, over = true, !p.maybeTaken
			enough.Reset(duplicateGrace)
		}
	}
	return nil
}

// handleAnswer hears an answer. An error says why the node cannot be on this bus.
func (p *probe) handleAnswer(msg *nats.Msg) error {
	info, conflict := p.checkAnswer(msg)
	switch {
	case info.Node == "", p.server.node.AdoptMapAsNonMember(info):
	case conflict == nil: // who holds this node for down would have heard another one of its name
		p.maybeTaken = p.maybeTaken || !slices.Contains(info.Down, p.server.node.Name)
	case errors.Is(conflict, members.ErrNewerMap):
		p.server.node.AdoptNewerMap(info) // a newer map is there to be followed
	default:
		return conflict
	}
	return nil
}

// allAnswered reports whether every other node of the map has spoken that can. On servers that
// others run there may be somebody else: where the map has no other node, nobody can say.
func (p *probe) allAnswered() bool {
	absent, silent := p.server.Absent, p.unanswered()
	if absent == nil {
		return p.hasPeers && len(silent) == 0
	}
	return !slices.ContainsFunc(silent, func(name string) bool { return !absent(name) })
}

func (p *probe) unanswered() []string { return p.members.Silent(events.PathNATS, p.since) }
