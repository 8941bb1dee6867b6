package bus

import (
	"github.com/nats-io/nats.go"

	"dht/events"
)

// handleApply has the nodes decide on another cluster map, and answers when that is done.
func (s *Server) handleApply(m *nats.Msg) {
	s.background.Go(func() {
		answer := s.Proposer.Apply(m.Data)
		s.publishHeartbeat(false) // the others hear of it at once
		s.respond(m, []events.Answer{answer})
	})
}
