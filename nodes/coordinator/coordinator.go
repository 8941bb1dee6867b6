// Package coordinator asks several nodes and decides what their answers amount to.
//
// A [Batch] takes the requests of one caller, in the caller's order, makes one
// message of them for each node concerned, and brings each to its outcome: package
// quorum decides purely, here it is driven. Nodes are known by the small interface
// [Peer], so that it is all one whether a peer is reached over RESP or over NATS; the
// node itself is asked directly.
//
// It knows no encoding, no socket and no command: whoever listens to clients parses,
// asks by way of a batch, and replies. It imports events, quorum and nodes.
package coordinator

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"dht/events"
	"dht/nodes"
)

// Peer is another node, as it is asked. Safe for concurrent use.
type Peer interface {
	// Send asks it. done is called once, maybe before Send returns, with an answer to
	// each request or a *[NoAnswer]; it must not block. reqs are not used after Send
	// has returned, and their deadlines are set by it.
	Send(op events.Op, reqs []events.Request, done func([]events.Answer, error))
}

// NoAnswer is why a node gave none.
type NoAnswer struct {
	Sent    bool // it may have received the request
	Overdue bool // it had its time
	Cause   error
}

func (e *NoAnswer) Error() string { return e.Cause.Error() }
func (e *NoAnswer) Unwrap() error { return e.Cause }

// Options make a coordinator. Those without a default are needed.
type Options struct {
	Context  context.Context // ends when nothing is waited for any more
	Node     *nodes.Node
	Peer     func(name string) Peer // another node, of this cluster map or an earlier one
	Proposer *Proposer              // run what this node coordinates; nil: its own, where nobody else asks the node
	Patience time.Duration          // what a caller waits for room that others must give back
	Timeout  time.Duration          // and for nodes to go by the same map; 0: 2 s
	// Await returns when something has happened, or after a while unless that is 0. nil: as the
	// machine's clock says, or when Context ends
	Await func(event <-chan struct{}, atMost time.Duration)
}

// Coordinator is what all batches of a node share. Safe for concurrent use.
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
	errUnresponsive = errors.New("it has just not answered in time") // why a node is not asked
	errDown         = errors.New("it is down")                       // the same
)

// NoAnswerError says what it means that a node did not answer a request for op.
func NoAnswerError(name string, op events.Op, err error) error {
	var none *NoAnswer
	switch {
	case !errors.As(err, &none):
		return fmt.Errorf("%w: from %s: %w", events.ErrInternal, name, err)
	case !none.Sent && errors.Is(err, events.ErrStaleMap):
		return fmt.Errorf("%w: %s cannot be asked, nothing was done: %w", events.ErrStaleMap, name, err)
	case !none.Sent:
		return fmt.Errorf("%w: %s cannot be reached, nothing was done: %w", events.ErrOwnerOffline, name, err)
	case !op.Writes():
		return fmt.Errorf("%w: %s does not answer: %w", events.ErrOwnerOffline, name, err)
	}
	return fmt.Errorf("%w: %s does not answer, the %s may have been applied: %w", events.ErrUnknown, name, op, err)
}

// ValidateRequest says why no node would take a request: then it need not be sent to one.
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
