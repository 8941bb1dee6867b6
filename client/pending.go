package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"dht/events"
	"dht/nodes/placement"
	"dht/nodes/tcp/mux"
)

// pending is a request that a node brings to its end: its one answer is the outcome. Where the node is silent another
// one is asked to read; a write that was sent is never sent again. The memory is used again.
type pending struct {
	client *Client
	op     events.Op
	key    []byte
	m      *placement.Map
	until  time.Time
	entry  []byte // as it is sent

	asked   []string // nodes
	tries   [maxTries]try
	replies chan *try // has room for all of them
	open    int       // tries without a reply
	timer   *time.Timer
}

// maxTries is how many nodes are asked for one thing.
const maxTries = 4

// try is one node that was asked, and its answer.
type try struct {
	request *pending
	node    string
	by      nodeConn
	number  uint64
	sent    time.Time
	over    bool // it has replied, or nobody waits for it any more
	answer  events.Answer
	err     error // there is no answer: mostly a [*mux.Error]
}

// Receive implements [mux.Receiver].
func (t *try) Receive(reply []byte, err error) {
	if err == nil {
		_, err = events.NextAnswer(reply, &t.answer)
		t.answer.Value = bytes.Clone(t.answer.Value) // which is the connection's
	}
	t.err = err
	t.request.replies <- t
}

func (c *Client) makePending() any {
	q := &pending{client: c, replies: make(chan *try, maxTries), timer: time.NewTimer(time.Hour)}
	for i := range q.tries {
		q.tries[i].request = q
	}
	return q
}

// newPending is r as it will be sent.
func (c *Client) newPending(m *placement.Map, op events.Op, r *events.Request, until time.Time) *pending {
	q, _ := c.requests.Get().(*pending)
	q.op, q.key, q.m, q.until = op, r.Key, m, until
	q.entry = r.AppendTo(q.entry[:0], false)
	return q
}

// free lets the memory be used again; nothing of q may be used any more.
func (q *pending) free() {
	for i := range q.asked {
		q.tries[i] = try{request: q, answer: events.Answer{Node: q.tries[i].answer.Node}}
	}
	clear(q.asked)
	if q.asked, q.key, q.m = q.asked[:0], nil, nil; cap(q.entry) > maxShared {
		q.entry = nil
	}
	q.client.requests.Put(q)
}

// silentAfter is what a node has to answer before another one is asked as well.
const silentAfter = 50 * time.Millisecond

// send asks the next node; false: there is none left.
func (q *pending) send(now time.Time) bool {
	for len(q.asked) < maxTries {
		node, by := q.client.router.next(q.m, q.key, q.asked, now)
		if by == nil {
			return false
		}
		t := &q.tries[len(q.asked)]
		q.asked = append(q.asked, node)
		t.node, t.by, t.sent = node, by, now
		number, err := by.Send(mux.Request{Op: q.op, Message: q.entry}, t) // which may have replied by then
		if err == nil {
			t.number = number
			q.open++
			return true
		}
		t.over = true
	}
	return false
}

// await waits for the outcome. An error says that there is none.
func (q *pending) await(ctx context.Context) (*events.Answer, error) {
	defer q.leave()
	for until := q.silentAt(); ; {
		t := q.nextReply(ctx, until)
		switch {
		case t == nil && (ctx.Err() != nil || until.Equal(q.until)):
			return nil, q.overdue()
		case t == nil:
			q.silent()
			until = q.until
			continue
		}
		q.open--
		if t.over = true; t.err == nil {
			return &t.answer, nil
		}
		if err := q.failed(t); err != nil {
			return nil, err
		}
	}
}

// isPrompt waits until the first node answers or counts as silent, and reports whether it has answered.
func (q *pending) isPrompt(ctx context.Context) bool {
	t := q.nextReply(ctx, q.silentAt())
	if t == nil {
		return false
	}
	q.replies <- t // for await
	return t.err == nil
}

// silentAt is when the first node counts as silent.
func (q *pending) silentAt() time.Time {
	if at := q.tries[0].sent.Add(silentAfter); at.Before(q.until) {
		return at
	}
	return q.until
}

// nextReply returns nil if no reply comes in time. One that is there counts however late the caller looks, because the
// requests of [Client.PutMany] are awaited in turn.
func (q *pending) nextReply(ctx context.Context, until time.Time) *try {
	// No timer for a time that has passed: many of those at once crash the race detector under synctest (Go 1.26).
	if wait := time.Until(until); wait > 0 && len(q.replies) == 0 {
		q.timer.Reset(wait)
		defer q.timer.Stop()
		select {
		case t := <-q.replies:
			return t
		case <-q.timer.C:
		case <-ctx.Done():
		}
	}
	select {
	case t := <-q.replies:
		return t
	default:
		return nil
	}
}

// failed turns to another node, where that is safe.
func (q *pending) failed(t *try) error {
	none := (*mux.Error)(nil)
	unsent := errors.As(t.err, &none) && !none.Sent
	switch {
	case q.op.Writes() && !unsent:
		return fmt.Errorf("%w: %s does not answer, the %s may have been applied: %w",
			events.ErrUnknown, t.node, q.op, t.err)
	case q.send(time.Now()), q.open > 0:
		return nil
	}
	return errNoDirectRoute
}

// errNoDirectRoute is that no node could be asked to bring a request to its end: nothing was done. Everybody is asked
// then.
var errNoDirectRoute = errors.New("no node can be asked alone")

// silent asks another node, as no answer has come for a while: for what only reads.
func (q *pending) silent() {
	last := &q.tries[len(q.asked)-1]
	q.client.router.pingSlowNode(last)
	if !q.op.Writes() {
		q.send(time.Now())
	}
}

// overdue is that there is no answer in time.
func (q *pending) overdue() error {
	if q.withdraw() {
		return errOver
	}
	if q.op.Writes() {
		return fmt.Errorf("%w: %s did not answer in time; the %s may have been applied: repeat it",
			events.ErrUnknown, q.awaited(), q.op)
	}
	return fmt.Errorf("%w: %s did not answer", events.ErrOwnerOffline, q.awaited())
}

// withdraw takes back the tries that still wait for a message on the bus, and reports whether these were all.
func (q *pending) withdraw() (all bool) {
	for i := range q.asked {
		t := &q.tries[i]
		if bus, ok := t.by.(*busConn); ok && !t.over && bus.withdraw(t.number) {
			t.over = true
			q.open--
		}
	}
	return q.open == 0
}

// awaited names the node whose answer is missing. If the request went through a node that does not own the key, either
// of the two may be the silent one.
func (q *pending) awaited() string {
	asked, owners := q.asked[0], q.m.Names(q.m.Owners(q.key, nil))
	if q.op.Writes() { // it was sent to the last one only
		asked = q.asked[len(q.asked)-1]
	}
	if slices.Contains(owners, asked) {
		return asked
	}
	return fmt.Sprintf("%s (asked through %s)", owners[0], asked)
}

// leave takes no more replies.
func (q *pending) leave() {
	for i := range q.asked {
		t := &q.tries[i]
		if t.over {
			continue
		}
		if !t.by.Forget(t.number) {
			<-q.replies // it is being received
		}
		q.open--
	}
}
