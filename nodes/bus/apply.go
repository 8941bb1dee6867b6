package bus

import (
	"github.com/nats-io/nats.go"

	"dht/events"
)

// handleApply proposes a new cluster map, and replies when the nodes have decided.
func (s *Server) handleApply(m *nats.Msg) {
	s.background.Go(func() {
		answer := s.Proposer.Apply(m.Data)
		if answer.Status != events.StatusFound { // not the result of a management verb
			s.publishHeartbeat(false) // announce the new map immediately
		}
		s.respond(m, []events.Answer{answer})
	})
}
