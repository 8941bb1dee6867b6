package bus

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/nodes/access"
)

// respond sends answers, if anybody asked for them. What does not fit the bus is
// refused entry by entry: the client asks for those one at a time.
func (s *Server) respond(m *nats.Msg, answers []events.Answer) {
	if m.Reply == "" || slices.ContainsFunc(answers, isRefusal) && s.InDoubt() {
		return
	}
	room, _ := s.buffers.Get().(*[]byte)
	if room == nil {
		room = new([]byte)
	}
	message := events.AppendAnswers((*room)[:0], answers...)
	if limit := int(s.conn.MaxPayload()); len(message) > limit || slices.ContainsFunc(answers, valueOmitted) {
		message = s.encodeWithin(message[:0], answers, limit)
	}
	s.logError("answer", m.Respond(message)) // which copies it
	*room = message
	s.buffers.Put(room)
}

func isRefusal(a events.Answer) bool { return a.Code != "" }

// canIgnore reports whether others coordinate quiet writes by the same map, and nobody watches what
// this node makes of them: then it need not look any further.
func (s *Server) canIgnore(reqs []events.Request) bool {
	m := s.node.Map().ID()
	return !s.publisher.watch.on.Load() && !slices.ContainsFunc(reqs, func(r events.Request) bool {
		return !r.Quiet || r.To == "" || r.To == s.node.Name || r.Map != m
	})
}

// needsNoReply reports whether nobody waits for answers: each leaves to others what asked for
// nothing more.
func needsNoReply(reqs []events.Request, answers []events.Answer) bool {
	for i := range answers {
		left := answers[i].Status == events.StatusLeft || answers[i].Status == events.StatusNotStored
		if !left || !reqs[i].Quiet {
			return false
		}
	}
	return true
}

// valueOmitted reports whether there was no room for a value. Then the others are left
// out, too: which of them would fit is nobody's business but the bus's.
func valueOmitted(a events.Answer) bool { return a.Code == events.ErrTooLarge && a.Bytes > 0 }

// encodeWithin encodes answers in no more than limit bytes: without values first, then
// without what only explains them. What was done is said as long as it fits.
func (s *Server) encodeWithin(message []byte, answers []events.Answer, limit int) []byte {
	for i := range answers {
		a, size := &answers[i], int64(len(answers[i].Value))
		if valueOmitted(*a) {
			size = a.Bytes
		}
		if size > 0 {
			owner := a.Owner
			*a = s.node.Refuse(tooLarge(size, len(answers), limit))
			a.Owner, a.Bytes = owner, size
		}
	}
	if message = events.AppendAnswers(message[:0], answers...); len(message) <= limit {
		return message
	}
	for i := range answers {
		answers[i].Reason, answers[i].Owners, answers[i].Error = "", nil, ""
	}
	if message = events.AppendAnswers(message[:0], answers...); len(message) <= limit {
		return message
	}
	err := fmt.Errorf("%w: %d answers exceed the bus's %d bytes, what became of each is not known: send fewer at a time",
		events.ErrTooLarge, len(answers), limit)
	return events.AppendAnswers(message[:0], s.node.Refuse(err))
}

func tooLarge(size int64, entries, limit int) error {
	if entries == 1 {
		return fmt.Errorf("%w: the value has %d bytes, the bus carries messages of %d: ask over TCP",
			events.ErrTooLarge, size, limit)
	}
	return fmt.Errorf("%w: the answers to this message exceed the bus's %d bytes: ask for fewer keys at a time",
		events.ErrTooLarge, limit)
}

// respondInfo answers with what user may see of the node. user is nil on the subjects that are everybody's.
func (s *Server) respondInfo(m *nats.Msg, user *access.User) {
	info := s.node.Info()
	info.Outcomes = s.Coordinator != nil
	message, err := events.EncodeInfo(info)
	if err == nil {
		err = m.Respond(user.Redact(events.OpInfo, message))
	}
	if errors.Is(err, nats.ErrMaxPayload) {
		err = fmt.Errorf("%w: what this node says of itself has %d bytes, the bus carries %d",
			events.ErrTooLarge, len(message), s.conn.MaxPayload())
		s.respond(m, []events.Answer{s.node.Refuse(err)})
	}
	s.logError("answer info", err)
}

// mayAnswer reports whether an answer may go to a subject. Below the cluster's own
// prefix every node would take it for a request, and below a $ the NATS server
// might: whoever may not ask them himself must not let a node do it.
func (s *Server) mayAnswer(subject string) bool {
	if !s.Subjects.Own(subject) && !strings.HasPrefix(subject, "$") {
		return true
	}
	s.badReplies.Add(1)
	s.logLimiter.Do(func() {
		s.Logger.Warn("refused a request whose reply would be a request itself",
			"reply", subject, "since the last such line", s.badReplies.Swap(0))
	})
	return false
}
