package bus

import (
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/events/cutoff"
	"dht/nodes/delegate"
)

// A message on dht.any.commit has several updates, of which all are applied or none. It runs like a Redis
// transaction, on this node or on the coordinator of a contended key, and its reply is one answer.

// handleCommit starts the commit in m, and sends exactly one reply.
func (s *Server) handleCommit(op events.Op, m *nats.Msg) {
	if !s.admitReplySubject(m.Reply) || !s.admitClientWrite(op, m) {
		return
	}

	begun := time.Now()
	entries, err := s.admitAny(nil, op, m)
	if err != nil {
		refusal := s.delegator.Refuse(delegate.Terms{Route: events.RouteAny}, nil, err)
		s.respondAny(op, m, []events.Answer{refusal}, begun)
		return
	}

	commit := delegate.Commit{
		Tenant:  s.Subjects.UserOf(m.Subject),
		Author:  entries[0].Author,
		Route:   events.RouteAny,
		Message: m.Data,
	}
	for i := range entries {
		commit.Cutoff = cutoff.Earlier(commit.Cutoff, entries[i].Cutoff)
	}
	s.delegator.Start(commit, entries, &s.transactions, func(answer events.Answer) {
		s.respondAny(op, m, []events.Answer{answer}, begun)
	})
}
