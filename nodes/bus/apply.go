package bus

import (
	"github.com/nats-io/nats.go"

	"dht/events"
)

// apply has the nodes decide on another cluster map, and answers when that is done.
func (s *Server) apply(m *nats.Msg) {
	s.wait.Go(func() {
		answer := s.Proposer.Apply(m.Data)
		s.beat(false) // the others hear of it at once
		s.respond(m, []events.Answer{answer})
	})
}
