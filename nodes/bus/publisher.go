package bus

import (
	"fmt"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/nodes/access"
)

// Publisher takes a node's events from the moment it is made, and sends them once
// there is a server that serves, over a connection of its own: a NATS server holds up who
// publishes to a reader that lags behind, and that must not hold up answers
// (BenchmarkDeafReader: puts came at less than half the rate).
//
// Nor does it send what nobody would get, where it can ask its own server whether
// somebody listens. A server elsewhere says so to a request, but so can anybody
// who wants others not to hear: there every event is sent.
type Publisher struct {
	node    string
	source  string // of all events
	clock   *events.Clock
	watch   watch
	reprobe chan struct{} // holds a token when there is a reason to ask who is there

	conn          *nats.Conn                // nil until it opens
	interest      func(subject string) bool // nil: somebody may listen to everything
	subjects      map[events.EventType]string
	hasSubscriber map[events.EventType]bool // of what is being sent
	buf           []byte                    // room to encode an event in
	users         *access.Users             // nil: there are none who may hear of some keys only
	baseSubjects  events.Subjects

	wake   chan struct{} // holds a token when there is something to send
	urgent chan struct{} // holds a token when there is much to send

	mu    sync.Mutex // guards what follows
	queue backlog
	lost  int64 // events that were not published since the last one that was

	followers followers
}

// backlog is what waits to be sent. The events' keys and requests are copies, one
// behind the other.
type backlog struct {
	events []events.Event
	keys   []byte
}

const (
	idleInterval      = 20 * time.Millisecond // whether somebody listens, after nobody did
	batchInterval     = 2 * time.Millisecond  // between two sendings, where nobody can be asked
	maxQueued         = 16_384                // events that wait to be sent; further ones are lost
	maxQueuedKeyBytes = 4 << 20               // bytes of their keys
	urgentQueued      = 2048                  // events that do not wait any longer for somebody to listen
)

// NewPublisher makes the publisher of a cluster's node. What happens before
// [Server.Serve] waits until then.
func NewPublisher(cluster, node string, clock *events.Clock) *Publisher {
	p := &Publisher{node: node, source: events.Source(cluster, node), clock: clock,
		reprobe: make(chan struct{}, 1), wake: make(chan struct{}, 1), urgent: make(chan struct{}, 1),
		subjects: map[events.EventType]string{}, hasSubscriber: map[events.EventType]bool{}}
	p.watch.lost = p.publishLoss
	return p
}

// startPublishing sends events from now on: what has happened so far comes first.
func (s *Server) startPublishing() (err error) {
	p := s.publisher
	o := s.conn.Opts
	o.Name += ", events"
	if p.conn, err = o.Connect(); err != nil {
		return fmt.Errorf("connect node %s to the bus for its events: %w", p.node, err)
	}
	p.interest, p.users, p.baseSubjects = s.Interest, s.Users, s.Subjects
	for _, kind := range events.EventTypes() {
		p.subjects[kind] = s.Subjects.Event(p.node, kind)
	}
	s.background.Go(func() { p.run(s.done) })
	return nil
}

// add leaves e to be sent. It is called from the store's goroutine, which every
// writer waits for: the rest is done elsewhere.
func (p *Publisher) add(e events.Event) {
	p.mu.Lock()
	defer p.mu.Unlock()
	w := &p.queue
	if len(w.events) >= maxQueued || len(w.keys) >= maxQueuedKeyBytes {
		p.lost++
		return
	}
	if e.Type != events.EventLost {
		e.Lost, p.lost = p.lost, 0
	}
	begin := len(w.keys)
	w.keys = append(w.keys, e.Key...)
	mid := len(w.keys)
	w.keys = append(w.keys, e.Request...)
	if e.Value != nil {
		e.Value = p.followers.copyValue(&e)
	}
	e.Key, e.Request = w.keys[begin:mid:mid], w.keys[mid:]
	w.events = append(w.events, e)
	switch len(w.events) {
	case 1:
		signal(p.wake)
	case urgentQueued:
		signal(p.urgent)
	}
}

// countLost counts n events that are not published.
func (p *Publisher) countLost(n int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lost += n
}

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// run sends what waits, until gone is closed.
func (p *Publisher) run(gone <-chan struct{}) {
	pause := time.NewTimer(0)
	defer pause.Stop()
	var taken backlog
	for open := true; open; {
		select {
		case <-p.wake:
		case <-gone:
		}
		select { // as long as somebody listens, pause is over
		case <-pause.C:
		case <-p.urgent:
		case <-gone:
			open = false
		}
		taken = p.swapQueue(taken)
		switch heard := p.send(taken.events); {
		case !heard:
			pause.Reset(idleInterval)
		case p.interest == nil:
			pause.Reset(batchInterval)
		default:
			pause.Reset(0)
		}
	}
}

// swapQueue returns what waits. It reuses spare.
func (p *Publisher) swapQueue(spare backlog) (taken backlog) {
	if cap(spare.events) > 2*urgentQueued { // after a burst
		spare = backlog{}
	}
	clear(spare.events)
	p.mu.Lock()
	defer p.mu.Unlock()
	taken, p.queue = p.queue, backlog{spare.events[:0], spare.keys[:0]}
	return taken
}

// send sends what was taken, and reports whether somebody listens to any of it. What
// the bus does not take is lost.
func (p *Publisher) send(taken []events.Event) (heard bool) {
	clear(p.hasSubscriber)
	lost, unsent := int64(0), int64(0)
	for i := range taken {
		e := &taken[i]
		if e.Value != nil { // first: whoever wants it passes over the second word of a change
			heard = p.sendValue(e) || heard
		}
		heard = p.sendToUsers(e) || heard
		if !p.isSubscribed(e.Type) {
			unsent += e.Lost
			continue
		}
		p.buf = e.AppendTo(p.buf[:0])
		if err := p.conn.Publish(p.subjects[e.Type], p.buf); err != nil {
			lost += 1 + e.Lost
			continue
		}
		heard = true
	}
	if heard { // of what others lost, too
		lost += unsent
	}
	p.countLost(lost)
	return heard
}

// sendToUsers sends a change of a key to those users who may hear of some keys only, and of this one, and reports whether any
// of them listens.
func (p *Publisher) sendToUsers(e *events.Event) (heard bool) {
	if p.users == nil || len(e.Key) == 0 {
		return false
	}
	for _, user := range p.users.Sharing(e.Key) {
		subject := p.baseSubjects.Of(user).Event(p.node, e.Type)
		if p.interest == nil || p.interest(subject) {
			p.buf = e.AppendTo(p.buf[:0])
			heard = p.conn.Publish(subject, p.buf) == nil || heard
		}
	}
	return heard
}

// isSubscribed reports whether somebody listens to events of a type; the server is
// asked once for all that is sent together.
func (p *Publisher) isSubscribed(kind events.EventType) bool {
	if p.interest == nil {
		return true
	}
	listens, known := p.hasSubscriber[kind]
	if !known {
		listens = p.interest(p.subjects[kind])
		p.hasSubscriber[kind] = listens
	}
	return listens
}

func (p *Publisher) close() {
	if p.conn != nil {
		p.conn.Close()
	}
}
