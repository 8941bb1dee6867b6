// Package delegate sends a transaction to the node that coordinates its contended keys.
//
// A key is contended if writes to it have conflicted lately. Transactions on such a key abort each other while they
// run on several nodes. On one node they commit in groups, and the clients of all nodes get their turn.
//
// A [Delegator] sends any transaction, with a cutoff and a recall. Package redis encodes its own commands, and
// commit.go handles the commits of NATS clients. See "Transactions" in docs/design/links.md.
package delegate

import (
	"errors"
	"fmt"
	"sync/atomic"

	"dht/events"
	"dht/events/link"
	"dht/nodes/coordinator"
	"dht/nodes/peers"
	"dht/nodes/tcp"
	"dht/nodes/tcp/mux"
	"dht/nodes/txn"
)

// Delegator runs transactions on other nodes. It is safe for concurrent use.
type Delegator struct {
	Coordinator  *coordinator.Coordinator
	Transactions *txn.Manager
	Pool         *tcp.Pool // nil if the node has no TCP port; commits then run locally

	commitBytes atomic.Int64 // of the commits in flight; see [Delegator.Start]
}

// Terms are the fields that each message of [tcp.OpExecute] has.
type Terms struct {
	Tenant string         `json:"tenant,omitempty"` // see [txn.Txn]
	Author events.Author  `json:"author,omitempty"`
	Cutoff events.Instant `json:"cutoff,omitempty"` // see [events.Request.Cutoff]
	Until  events.Version `json:"until,omitzero"`   // see [events.Request.Until]
	Route  events.Route   `json:"route,omitempty"`  // by which the client's request has come
}

// Transaction describes what [Delegator.Send] sends.
type Transaction struct {
	Terms // Cutoff is on this node's clock, and Until is not set

	Name       string // see [txn.Txn]
	FirstKey   []byte
	Size       int // of its keys and values
	IsReadOnly bool

	// IsRecallable promises that it has one commit, which gives one of Witnesses a new version if it has any effect.
	IsRecallable bool
	Witnesses    [][]byte

	// Encode returns the message for the given terms. It may be called several times.
	Encode func(Terms) ([]byte, error)
	// IsUnknown reports whether a reply says that the outcome is unknown.
	IsUnknown func(reply []byte) bool
}

// Send has target execute t, and returns the reply. An error that wraps [events.ErrUnknown] means that t may have been
// applied. After any other, nothing has happened, and the caller may execute t itself.
func (d *Delegator) Send(target string, t Transaction) (reply []byte, err error) {
	reply, err = d.send(target, t)

	// A request that was sent may have been executed. It must not be repeated unless it only reads.
	if isAnswerLost(err) && !t.IsReadOnly {
		err = fmt.Errorf("%w: %s does not answer, the transaction may have been applied: %w",
			events.ErrUnknown, target, err)
		d.Transactions.ReportFailure(&txn.Txn{Keys: [][]byte{t.FirstKey}, Name: t.Name, Route: t.Route}, err)
		return nil, err
	}
	return reply, err
}

func isAnswerLost(err error) bool {
	lost, ok := errors.AsType[*mux.Error](err)
	return ok && lost.Sent
}

// send sends t with a cutoff, after which target refuses to write. It reports a timeout only once that has passed, so
// that the transaction cannot overtake the client's next request.
func (d *Delegator) send(target string, t Transaction) (reply []byte, err error) {
	c := d.Coordinator

	// The cutoff is computed on this node's clock, and sent on the target's; see docs/design/deadlines.md.
	const noEarlierWait = 0
	peer := c.Node.Members().Link(target)
	limit := c.Node.Cutoffs.Limit(t.Cutoff, peer.Validity(c.DefaultTimeout(), t.Size, noEarlierWait))
	terms := t.Terms
	terms.Cutoff = peer.Clock.Translate(limit)

	node := c.Proposer.Router.Node(target)
	recall := d.newRecall(node, t)
	if recall != nil {
		terms.Until = recall.Until
	}
	message, err := t.Encode(terms)
	if err != nil {
		return nil, err
	}

	var recalled chan struct{}
	if recall != nil {
		recalled = make(chan struct{})
		recall.Watch(func() { close(recalled) })
		defer recall.End()
	}

	reply, err = d.Pool.Execute(target, message, recalled)
	switch left := c.Node.Cutoffs.Until(limit); {
	case left > 0 && errors.Is(err, mux.ErrOverdue):
		// The target may write until the cutoff. Wait for that before reporting the timeout. No event ends the wait.
		c.Await(nil, left)

	case errors.Is(err, events.ErrRefused) && recall != nil && recall.End():
		// The key may be busy, and the target farther than measured. Executing it here would race with the target, so
		// send it again. After NoteLate it gets no recall.
		node.NoteLate()
		return d.send(target, t)

	case recall != nil && (isAnswerLost(err) || t.IsUnknown(reply)):
		if isAnswerLost(err) { // the connection has broken, as when the target is killed
			recall.Fence()
		}
		fenced := make(chan struct{})
		recall.AfterFence(func() { close(fenced) })
		<-fenced
		if !recall.End() {
			return nil, tcp.ErrRecalled
		}
	}
	return reply, err
}

// newRecall returns a recall for a transaction that is about to be sent to node, or nil.
func (d *Delegator) newRecall(node *peers.Node, t Transaction) *coordinator.Recall {
	if !t.IsRecallable || t.Size >= link.LongMessage {
		return nil
	}
	return d.Coordinator.NewRecall(node, t.Witnesses)
}

// Contended returns those of keys that are contended, each once.
func (d *Delegator) Contended(keys [][]byte) [][]byte {
	var contended txn.KeySet
	for _, key := range keys {
		if d.Coordinator.Proposer.Contended.Has(key) {
			contended.Add(key)
		}
	}
	return contended.Keys
}

// NoteContended records the keys that the executing node has reported as contended, so that their next transaction is
// sent there at once.
func (d *Delegator) NoteContended(keys [][]byte) {
	for _, key := range keys {
		d.Coordinator.Proposer.Contended.Add(key)
	}
}

// MaySucceedElsewhere reports whether a transaction has failed without effect, for a reason that may be the executing
// node's: the cutoff has passed, or it cannot reach an owner. That node then hands the transaction back.
func MaySucceedElsewhere(err error) bool {
	if errors.Is(err, events.ErrUnknown) {
		return false
	}
	return errors.Is(err, events.ErrLate) || errors.Is(err, events.ErrOwnerOffline)
}
