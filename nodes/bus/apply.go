package bus

import (
	"github.com/nats-io/nats.go"

	"dht/events"
)

// handleApply proposes a new cluster map, and replies when the nodes have decided. The message may hold a management
// command instead (see [events.DecodeVerb]), whose result has the status found.
func (s *Server) handleApply(m *nats.Msg) {
	s.background.Go(func() {
		answer := s.Proposer.Apply(m.Data)
		if answer.Status != events.StatusFound { // a map was proposed
			s.publishHeartbeat(false) // announce the new map immediately
		}
		s.respond(m, []events.Answer{answer})
	})
}
