// Package coordinator completes requests across the nodes that own their keys.
//
// A [Coordinator] forwards a request to the key's owners and combines their answers into one outcome. [Coordinator.Do]
// does so for a single request, and a [Batch] for a pipeline whose order matters. Where keys have several copies, the
// [Proposer] of one owner runs Paxos for each write, and [Coordinator.Commit] builds transactions on that. Package
// quorum decides what a set of answers means; this package sends the messages.
//
// Other nodes are reached through the [Peer] interface, over TCP or NATS. The package knows no encodings, sockets or
// Redis commands. See docs/design/replication.md for the protocols.
package coordinator

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"dht/events"
	"dht/events/link"
	"dht/nodes"
)

// Peer is a connection to another node. It is safe for concurrent use.
type Peer interface {
	// Send sends reqs and calls done once, with an answer to each request or a *[NoAnswer]. done may be called before
	// Send returns, and must not block. Send waits as [WaitFor] says, and does not retain reqs.
	Send(op events.Op, reqs []events.Request, done func([]events.Answer, error))
}

// Reliable is implemented by a [Peer] that may know that it delivers a message at most once, and reports every loss,
// as a TCP connection does.
type Reliable interface{ Reliable() bool }

// Wait says how long a message of requests is awaited. A request with [events.Request.Left] has a deadline. Any other
// has the default timeout, which follows the link.
type Wait struct {
	Longest      time.Duration // of the deadlines; 0 if there is none
	HasDeadlines bool          // every request has one
	Coordinated  bool          // the receiver coordinates a request, so the time depends on its links too
}

// WaitFor returns how long reqs are awaited.
func WaitFor(reqs []events.Request) Wait {
	w := Wait{HasDeadlines: true}
	for i := range reqs {
		r := &reqs[i]
		w.Longest = max(w.Longest, timeLeft(r))
		w.HasDeadlines = w.HasDeadlines && r.Left > 0
		w.Coordinated = w.Coordinated || r.To != ""
	}
	return w
}

// timeLeft returns the time until the deadline of r, or 0 if it has none.
func timeLeft(r *events.Request) time.Duration {
	return time.Duration(min(max(r.Left, 0), link.MaxWait.Milliseconds())) * time.Millisecond
}

// NoAnswer is the error for a request that a node did not answer.
type NoAnswer struct {
	Sent    bool // the node may have received the request
	Overdue bool // the request timed out
	Cause   error
}

func (e *NoAnswer) Error() string { return e.Cause.Error() }
func (e *NoAnswer) Unwrap() error { return e.Cause }

// Options configure a [Coordinator]. Context, Node and Peer are required.
type Options struct {
	Context  context.Context // cancels all waiting
	Node     *nodes.Node
	Peer     func(name string) Peer // returns another node of the current or an earlier map
	Proposer *Proposer              // the node's proposer; nil creates one
	Patience time.Duration          // how long a batch waits for memory that others hold
	Timeout  time.Duration          // of a request on a fast network; 0 means 2 s
	// Await blocks until event is ready or, unless atMost is 0, until atMost has passed. The default uses real time,
	// and ends a timed wait when Context is done. Simulations replace it.
	Await func(event <-chan struct{}, atMost time.Duration)
}

// Coordinator completes requests for one node, whichever nodes own their keys. It is safe for concurrent use.
//
// It maintains these invariants:
//
//   - A write is sent to one node at most, and is sent again only after that node has refused it without effect.
//   - An error other than [events.ErrUnknown] means that the write was not applied.
//   - A timeout is reported only after the cutoff of the forwarded write has passed.
//   - A request is forwarded one hop at most.
//   - The memory that all batches together hold for values and waiting writes is bounded.
type Coordinator struct {
	Options
	budget *budget
	last   atomic.Pointer[roster]
	spare  sync.Pool // of *localRequest
}

// New returns a coordinator.
func New(o Options) *Coordinator {
	if o.Proposer == nil {
		o.Proposer = NewProposer(ProposerOptions{Node: o.Node, Peer: o.Peer, Timeout: o.Timeout})
	}
	if o.Timeout <= 0 {
		o.Timeout = writeTimeout
	}
	if o.Await == nil {
		o.Await = o.await
	}

	return &Coordinator{Options: o, budget: newBudget()}
}

// DefaultTimeout returns how long a request without a deadline is retried. It follows the slowest link and disk.
func (c *Coordinator) DefaultTimeout() time.Duration {
	return c.Node.Members().WriteTimeout(c.Timeout, c.Node.Clock.Now())
}

func (o Options) await(event <-chan struct{}, atMost time.Duration) {
	if atMost == 0 {
		<-event
		return
	}

	over := time.NewTimer(atMost)
	defer over.Stop()
	select {
	case <-event:
	case <-over.C:
	case <-o.Context.Done():
	}
}

var (
	errClosing      = errors.New("this node is closing")
	errUnresponsive = errors.New("it timed out recently") // reasons for not sending a request
	errDown         = errors.New("it is down")
)

// NoAnswerError converts err, the failure of a request for op to the named node, into the error for the client. It
// tells a write that was not applied from one that may have been.
func NoAnswerError(name string, op events.Op, err error) error {
	var none *NoAnswer
	switch {
	case !errors.As(err, &none):
		return fmt.Errorf("%w: from %s: %w", events.ErrInternal, name, err)
	case !none.Sent && errors.Is(err, events.ErrStaleMap):
		return fmt.Errorf("%w: cannot send to %s, nothing was done: %w", events.ErrStaleMap, name, err)
	case !none.Sent:
		return fmt.Errorf("%w: %s cannot be reached, nothing was done: %w", events.ErrOwnerOffline, name, err)
	case !op.Writes():
		return fmt.Errorf("%w: %s does not answer: %w", events.ErrOwnerOffline, name, err)
	}
	return fmt.Errorf("%w: %s does not answer, the %s may have been applied: %w", events.ErrUnknown, name, op, err)
}

// ValidateRequest returns an error if every node would refuse r, so that it need not be sent.
func ValidateRequest(r *events.Request) error {
	if r.Update == events.UpdateRename {
		if err := events.CheckKey(r.Other); err != nil {
			return err
		}
	}
	if err := r.CheckValue(); err != nil {
		return err
	}
	return events.CheckKey(r.Key)
}
