package coordinator

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"dht/events"
)

// queue leads to one node for requests of one kind, which share messages: a request goes
// out at once when no message is under way, and joins the next one when one is. Requests
// keep their order. Safe for concurrent use.
type queue struct {
	node *node
	kind kind

	mu       sync.Mutex // guards what follows
	sending  bool       // somebody is about to send the next message
	inFlight []*message // without an answer
	waiting  []*entry
	bytes    int // of what waits
}

// kind is what must not wait for requests of another one.
type kind int

const (
	kindGet         kind = iota // answered from what the node has
	kindCoordinated             // a get for which the node asks others
	kindWrite                   // carried out in the order of asking
	kindRaw                     // for a coordinator, about an intent that other requests may wait for
	kindPrepare
	kindAccept
	kinds
)

func kindOf(op events.Op, r *events.Request) kind {
	switch {
	case op == events.OpPrepare:
		return kindPrepare
	case op == events.OpAccept:
		return kindAccept
	case r.Raw && r.To != "":
		return kindRaw
	case op.Writes():
		return kindWrite
	case r.To != "":
		return kindCoordinated
	}
	return kindGet
}

// isQuick reports whether a node answers at once, and so is silent if it does not.
func (k kind) isQuick() bool { return k == kindGet || k == kindPrepare }

// message is entries on their way.
type message struct{ entries []*entry }

// entry is one request and who wants the answer.
type entry struct {
	op      events.Op
	request events.Request
	done    func(events.Answer, error)
	// canFailOver says that another node can be asked instead: done hears of it as soon as this
	// one is silent, unless it is a write that was sent.
	canFailOver bool
	onLate      func() // hears that this one is silent; its answer is still wanted. May be nil
	alone       bool   // it has a message of its own
	delivered   bool   // to done; guarded by the queue's mutex
}

// size is how many bytes an entry takes, there and back.
func (e *entry) size() int {
	size := len(e.request.Key) + len(e.request.Value) + entryOverhead
	if e.request.Update == events.UpdateRead {
		size += e.request.Limit
	}
	return size
}

const (
	maxInFlight     = 2        // messages to one node at once
	maxSlowInFlight = 32       // where answers take long: each message waits for its slowest entry
	maxWaiting      = 16_384   // requests that wait for one
	maxWaitingBytes = 64 << 20 // their bytes
	entryOverhead   = 128      // bytes of an entry beside key and value, about
)

// send asks for what e says, whose done is called once, maybe before send returns.
func (q *queue) send(e *entry) {
	q.mu.Lock()
	if e.canFailOver && peerHealth(q.node.health.Load()).failsOver(q.kind) {
		q.mu.Unlock()
		e.done(events.Answer{}, &NoAnswer{Cause: errUnresponsive})
		return
	}
	if e.onLate != nil && peerHealth(q.node.health.Load()) != healthy {
		q.reportLate(e, 0)
	}
	if len(q.waiting) >= maxWaiting || q.bytes+e.size() > maxWaitingBytes {
		q.mu.Unlock()
		e.done(events.Answer{}, &NoAnswer{Cause: fmt.Errorf("%w: too much waits for it", events.ErrBusy)})
		return
	}
	q.waiting = append(q.waiting, e)
	q.bytes += e.size()
	isHeld := q.node.router.cork.holds(q)
	q.mu.Unlock()
	if !isHeld {
		q.flush()
	}
}

// flush sends what may be sent now, one message after the other.
func (q *queue) flush() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.sending {
		return
	}
	q.sending = true
	for m := q.next(); m != nil; m = q.next() {
		q.mu.Unlock()
		q.transmit(m)
		q.mu.Lock()
	}
	q.sending = false
}

// next takes from what waits as much as one message may have, unless enough is under
// way. mu must be held.
func (q *queue) next() *message {
	most := maxInFlight
	if q.kind == kindWrite || q.kind == kindCoordinated || q.kind == kindRaw {
		most = maxSlowInFlight
	}
	if len(q.inFlight) >= most || len(q.waiting) == 0 {
		return nil
	}
	first, n, bytes, values := q.waiting[0], 0, 0, 0
	for ; n < len(q.waiting) && n < maxGroup; n++ {
		e := q.waiting[n]
		if e.request.Old {
			values++
		}
		joins := e.op == first.op && !e.alone && !first.alone && bytes+e.size() <= maxGroupBytes && values <= MaxValues
		if n > 0 && !joins {
			break
		}
		bytes += e.size()
	}
	m := &message{entries: q.waiting[:n:n]}
	if q.waiting = q.waiting[n:]; len(q.waiting) == 0 {
		q.waiting = nil
	}
	q.bytes -= bytes
	q.inFlight = append(q.inFlight, m)
	return m
}

// transmit sends a message. What its answer gives rise to joins the next one.
func (q *queue) transmit(m *message) {
	reqs := make([]events.Request, len(m.entries))
	for i, e := range m.entries {
		reqs[i] = e.request
	}
	if q.kind == kindGet && len(reqs) > 1 { // what has no room is asked for again, alone
		reqs[0].Limit = budgetUnit
	}
	n, sent := q.node, q.node.router.clock.Now()
	stop := q.startTimer(m, sent, 1)
	n.peer.Send(m.entries[0].op, reqs, func(answers []events.Answer, err error) {
		stop()
		wanted := q.finish(m)
		n.recordAnswer(q.kind, sent, err)
		n.router.cork.during(func() { m.deliver(wanted, answers, err) })
		q.flush()
	})
}

// finish notes that a message is over, and says which entries still want an answer.
func (q *queue) finish(m *message) (wanted []bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.inFlight = slices.DeleteFunc(q.inFlight, func(other *message) bool { return other == m })
	wanted = make([]bool, len(m.entries))
	for i, e := range m.entries {
		wanted[i], e.delivered = !e.delivered, true
	}
	return wanted
}

// deliver hands each entry its answer that wants one.
func (m *message) deliver(wanted []bool, answers []events.Answer, err error) {
	for i, e := range m.entries {
		switch {
		case !wanted[i]:
		case err != nil:
			e.done(events.Answer{}, err)
		default:
			e.done(answers[i], nil)
		}
	}
}

// startTimer looks after a message that has no answer in time, for the first time or again.
func (q *queue) startTimer(m *message, since time.Time, times int) (stop func() bool) {
	n := q.node
	if n.name == n.router.self {
		return func() bool { return true }
	}
	patience := n.hedgeDelay()
	return n.router.after(patience, func() {
		q.mu.Lock()
		isUnder := slices.Contains(q.inFlight, m)
		q.mu.Unlock()
		now := n.router.clock.Now()
		switch {
		case !isUnder:
		case now.Sub(since) > 3*patience/2: // this process was held up itself, and may have the answer
			q.startTimer(m, now, times)
		case !q.kind.isQuick(): // a write takes as long as a disk; is the node there?
			n.ping()
		case times == 1:
			n.markUnresponsive(slow)
			q.startTimer(m, now, 2)
		default:
			n.markUnresponsive(unresponsive)
		}
	})
}

// reportLate tells who has asked for e that the node is silent, for which e has waited so long. Any other owner can
// give a promise instead. A get where each rule acts alone waits longer, because it may miss the newest value.
func (q *queue) reportLate(e *entry, waited time.Duration) {
	after := everyMatchHedgeDelay - waited
	if q.kind == kindPrepare {
		after = 0
	}
	q.node.router.after(after, func() {
		q.mu.Lock()
		given := e.delivered
		q.mu.Unlock()
		if !given {
			e.onLate()
		}
	})
}

// failOver lets those turn to other nodes who may. A write that was sent is never sent again.
func (q *queue) failOver(s peerHealth) {
	if !s.failsOver(q.kind) {
		return
	}
	q.mu.Lock()
	var sent, unsent, kept, late []*entry
	for _, m := range q.inFlight {
		for _, e := range m.entries {
			if e.onLate != nil {
				late = append(late, e)
			}
			if !e.op.Writes() && e.canFailOver && !e.delivered {
				e.delivered = true
				sent = append(sent, e)
			}
		}
	}
	for _, e := range q.waiting {
		if e.onLate != nil {
			late = append(late, e)
		}
		if e.canFailOver {
			q.bytes -= e.size()
			unsent = append(unsent, e)
		} else {
			kept = append(kept, e)
		}
	}
	q.waiting = kept
	q.mu.Unlock()
	for _, e := range late {
		q.reportLate(e, minHedgeDelay)
	}
	for _, e := range sent {
		e.done(events.Answer{}, &NoAnswer{Sent: true, Overdue: true, Cause: errUnresponsive})
	}
	for _, e := range unsent {
		e.done(events.Answer{}, &NoAnswer{Cause: errUnresponsive})
	}
}
