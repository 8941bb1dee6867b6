package bus

import (
	"crypto/rand"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/micro"

	"dht/events"
	"dht/nodes/access"
)

// No user may publish to the inbox of another, where it could forge the answers of nodes. So a node relays a request
// from one user to another, and the first reply to it; see [events.Subjects.Ask].

const (
	maxAsks = 16_384
	// maxAsksOfUser keeps one user from using up the relay.
	maxAsksOfUser = 4096
	askTimeout    = time.Minute
	// maxAskDrain is how long a stopping node waits for the replies to the requests that it has relayed.
	maxAskDrain = 2 * time.Second
)

// asks holds the relayed requests that have no reply yet. It is safe for concurrent use.
type asks struct {
	mu      sync.Mutex
	waiting map[string]ask // by the subject on which the reply is expected
	ofUser  map[string]int
	emptied chan struct{} // if not nil, is signaled when none is left
}

type ask struct {
	from, to, inbox string
	expiry          *time.Timer
}

// add reports false if there are too many.
func (a *asks) add(subject string, r ask) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.waiting) >= maxAsks || a.ofUser[r.from] >= maxAsksOfUser {
		return false
	}
	if a.waiting == nil {
		a.waiting = map[string]ask{}
		a.ofUser = map[string]int{}
	}

	r.expiry = time.AfterFunc(askTimeout, func() { a.remove(subject) })
	a.waiting[subject] = r
	a.ofUser[r.from]++
	return true
}

func (a *asks) remove(subject string) (r ask, ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if r, ok = a.waiting[subject]; !ok {
		return r, false
	}

	r.expiry.Stop()
	delete(a.waiting, subject)
	a.ofUser[r.from]--
	if a.ofUser[r.from] == 0 {
		delete(a.ofUser, r.from)
	}
	if len(a.waiting) == 0 {
		signal(a.emptied)
	}
	return r, true
}

// drain waits for the replies up to maxAskDrain, and returns the requests that are left.
func (a *asks) drain() (left []ask) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.waiting) > 0 {
		emptied := make(chan struct{}, 1)
		a.emptied = emptied
		a.mu.Unlock()
		select {
		case <-emptied:
		case <-time.After(maxAskDrain):
		}
		a.mu.Lock()
	}

	for _, r := range a.waiting {
		r.expiry.Stop()
		left = append(left, r)
	}
	clear(a.waiting)
	return left
}

// handleAsk relays a request.
func (s *Server) handleAsk(m *nats.Msg) {
	from, to, rest := s.Subjects.ParseAsk(m.Subject)
	if !s.admitReplySubject(m.Reply) {
		return
	}
	if s.Users != nil && m.Reply != "" && access.InboxOwner(m.Reply) != from {
		s.logBadReply("dropped a request with a foreign inbox: set the client's inbox prefix to _INBOX.USER", m.Reply)
		return
	}
	if len(m.Subject) > maxSubject {
		s.refuseAsk(m.Reply, fmt.Errorf("%w: the subject has more than %d bytes", events.ErrTooLarge, maxSubject))
		return
	}

	relayed := nats.Msg{Subject: s.Subjects.Serve(to, rest), Header: relayedHeader(m.Header), Data: m.Data}
	relayed.Header.Set(events.UserHeader, from)
	if m.Reply != "" {
		relayed.Reply = s.Subjects.Reply(to, s.node.Name, rand.Text())
		if !s.group.asks.add(relayed.Reply, ask{from: from, to: to, inbox: m.Reply}) {
			s.refuseAsk(m.Reply, fmt.Errorf("%w: too many requests await their replies: try again", events.ErrBusy))
			return
		}
	}

	if err := s.conn.PublishMsg(&relayed); err != nil {
		s.group.asks.remove(relayed.Reply)
		s.refuseAsk(m.Reply, fmt.Errorf("%w: relay the request: %w", events.ErrRefused, err))
	}
}

// handleAskReply relays a reply.
func (s *Server) handleAskReply(m *nats.Msg) {
	r, ok := s.group.asks.remove(m.Subject)
	if !ok {
		return
	}

	const noResponders = "503"
	if len(m.Data) == 0 && m.Header.Get("Status") == noResponders {
		s.refuseAsk(r.inbox, fmt.Errorf("%w: no program of %s serves this subject", events.ErrUnreachable, r.to))
		return
	}
	if err := s.conn.PublishMsg(&nats.Msg{Subject: r.inbox, Header: relayedHeader(m.Header), Data: m.Data}); err != nil {
		s.refuseAsk(r.inbox, fmt.Errorf("%w: relay the reply: %w", events.ErrUnknown, err))
	}
}

// refuseAsk reports err to inbox, unless that is empty.
func (s *Server) refuseAsk(inbox string, err error) {
	if inbox == "" {
		return
	}
	reply := nats.Msg{
		Subject: inbox,
		Header:  ErrorHeader(events.CodeOf(err), err.Error()),
		Data:    events.AppendAnswers(nil, s.node.Refuse(err)),
	}
	s.logError("answer", s.conn.PublishMsg(&reply))
}

// closeAsks ends the relayed requests. The node must have left the queue group.
func (s *Server) closeAsks() {
	for _, r := range s.group.asks.drain() {
		s.refuseAsk(r.inbox, fmt.Errorf("%w: %s has stopped before %s replied", events.ErrUnknown, s.node.Name, r.to))
	}
}

// relayedHeader leaves out dht's own headers, and those on which a NATS server would act with the node's rights.
func relayedHeader(all nats.Header) nats.Header {
	header := nats.Header{}
	for name, values := range all {
		lower := strings.ToLower(name)
		isReserved := strings.HasPrefix(lower, "nats-") || strings.HasPrefix(lower, "dht-")
		if !isReserved || name == micro.ErrorHeader || name == micro.ErrorCodeHeader {
			header[name] = values
		}
	}
	return header
}
