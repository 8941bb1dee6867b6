package coordinator

import (
	"slices"
	"sync/atomic"
	"time"

	"dht/events"
	"dht/events/util/chans"
	"dht/nodes/peers"
	"dht/nodes/placement"
)

// A [Batch] collects its requests, called items, in one message for each node. This file builds and sends those
// messages.

// roster lists the nodes of one map in its order, followed by those of earlier maps that may still hold records. It is
// immutable.
type roster struct {
	m     *placement.Map
	names []string
	nodes []*peers.Node // in the order of names
	self  int           // position of the local node
}

// index returns the position of the named node, or -1.
func (r *roster) index(name string) int { return slices.Index(r.names, name) }

// roster returns the roster of the current map. It is cached until the map changes.
func (c *Coordinator) roster() *roster {
	view := c.Node.Members().View()
	if r := c.last.Load(); r != nil && r.m == view.Map {
		return r
	}

	r := &roster{m: view.Map, names: view.Names()}
	for _, name := range r.names {
		r.nodes = append(r.nodes, c.router.Node(name))
	}
	r.self = r.index(c.Node.Name)

	c.last.Store(r)
	return r
}

// useRoster switches the batch to another map. The batch must have no unsent message (see [group]): b.open holds those
// messages by position in the roster, and a position may now mean another node.
func (b *Batch) useRoster(r *roster) {
	b.roster = r
	b.mapChange.isMoving = !b.coord.Node.Members().View().HandoverDone()
	if len(b.open) != len(r.nodes) {
		b.open = make([]*group, len(r.nodes))
	}
}

// slot locates one node's answer to an item.
type slot struct {
	group *group
	index int
}

// group is one message to one node, and its answers. It is in one of these states:
//
//   - Open: it is in Batch.open, and requests may join it.
//   - In flight: [Batch.send] has counted it in Batch.outstanding.
//   - Answered: [group.complete] has stored the answers or an error. claimed and answered are set.
//   - Abandoned: [Batch.abandonSlow] has stopped waiting, and stored an error. claimed and abandoned are set.
//
// The last two race, and only the side that sets claimed may write answers and err. For an item that needs no message,
// such as a refused one, a group only holds the answer, and goes through none of these states. A group with await
// stands for a message that the batch's caller sends itself. The batch only waits for its end, and gets no answers.
type group struct {
	batch     *Batch
	node      *peers.Node
	nodeIndex int // its position in the roster

	// The message.
	op        events.Op
	reqs      []events.Request
	bytes     int                    // of their keys and values
	oldValues int                    // requests with Old set; see isFull
	required  bool                   // no other node can answer some of its requests
	await     func(done func(error)) // replaces sending; see [Batch.Await]

	// Set when it is sent.
	weight     int64     // share of the node's write budget
	sentToPeer bool      // the batch has sent reqs to another node
	sentAt     time.Time // for the local node, set only during a map change

	// The result.
	claimed      atomic.Bool
	answered     atomic.Bool // answers and err may be read
	abandoned    bool        // the answer may still arrive, so the group cannot be reused
	answers      []events.Answer
	err          error // why there are no answers; usually a *[peers.NoAnswer]
	missedCutoff bool  // the other node has refused a write that arrived after its deadline; see late.go

	// Kept when the group is reused, which saves allocations.
	answerBuf []events.Answer // buffer for the local node's answers
	onLocal   func([]events.Answer)
	onReply   func([]events.Answer, error)
}

// enqueue adds r to the open group for a node. If r cannot join that group, it sends the group and opens another.
func (b *Batch) enqueue(node int, op events.Op, r *events.Request) slot {
	g := b.open[node]
	// An ordered read is a get that travels with the writes, to keep its place among them. Its field Update makes a node
	// execute it as a read, so it may join a group of writes of any kind.
	readsAmongWrites := g != nil && r.Update == events.UpdateRead && g.op.Writes()
	joins := g != nil && (g.op == op || readsAmongWrites)
	if g != nil && (!joins || g.isFull()) {
		b.send(g)
		g = nil
	}
	if g == nil {
		g = b.newGroup(node, op)
		b.open[node] = g
	}

	g.bytes += len(r.Key) + len(r.Value)
	if r.Old {
		g.oldValues++
	}
	g.reqs = append(g.reqs, *r)
	return slot{g, len(g.reqs) - 1}
}

// isFull reports whether the group's message, or the answer to it, has reached a limit.
//
// The requests for old values ([events.Request.Old]) are limited too, because the answer must carry all those values. A
// get's value can be omitted and fetched afterwards, but an old value is gone once the write has replaced it.
func (g *group) isFull() bool {
	return len(g.reqs) >= peers.MaxRequests || g.bytes > peers.MaxRequestBytes || g.oldValues >= MaxValues
}

// newGroup returns an empty group for a node, reusing a spare one if possible.
func (b *Batch) newGroup(node int, op events.Op) *group {
	var g *group
	if last := len(b.spare) - 1; last >= 0 {
		g = b.spare[last]
		b.spare = b.spare[:last]
	} else {
		g = &group{batch: b}
		g.onLocal = g.completeLocal
		g.onReply = g.complete
	}

	g.node = b.roster.nodes[node]
	g.nodeIndex = node
	g.op = op
	b.groups = append(b.groups, g)
	return g
}

// send puts a group in flight. Every case below ends in one call of [group.complete], now or when the node answers.
func (b *Batch) send(g *group) {
	b.open[g.nodeIndex] = nil
	b.outstanding.Add(1)
	if g.op == events.OpGet && g.await == nil {
		b.limitReply(g)
	}

	switch {
	case g.op.Writes() && !b.acquireWrites(g):
		g.onReply(nil, &peers.NoAnswer{Cause: errClosing})
	case g.nodeIndex == b.roster.self:
		if b.mapChange.isMoving { // a slow read may miss a key that is moving; see [Batch.escalate]
			g.sentAt = b.coord.Node.Clock.Now()
		}
		g.answerBuf = slices.Grow(g.answerBuf, len(g.reqs))
		b.coord.Proposer.DoUnbounded(g.op, g.reqs, g.answerBuf, g.onLocal)
	case b.unresponsive.timedOut(g):
		g.onReply(nil, &peers.NoAnswer{Cause: peers.ErrUnresponsive})
	case b.coord.isDown(g.node.Name):
		g.onReply(nil, &peers.NoAnswer{Cause: errDown})
	case g.await != nil:
		g.await(func(err error) { g.complete(nil, err) })
	case g.op.Writes():
		g.sentAt = b.coord.Node.Clock.Now()
		g.sentToPeer = true
		b.forward(g)
	default:
		g.sentAt = b.coord.Node.Clock.Now()
		g.sentToPeer = true
		g.node.Peer.Send(g.op, g.reqs, g.onReply)
	}
}

func (g *group) completeLocal(answers []events.Answer) { g.complete(answers, nil) }

// complete records the node's answers or failure, unless the group was abandoned.
func (g *group) complete(answers []events.Answer, err error) {
	if g.op == events.OpGet && g.sentToPeer {
		g.node.RecordAnswer(peers.KindGet, g.sentAt, err)
	}
	if !g.claimed.CompareAndSwap(false, true) {
		return
	}

	g.answers = answers
	if err != nil {
		g.err = err
		g.batch.unresponsive.someFailed.Store(true)
	}
	if g.sentToPeer && g.op.Writes() && peers.IndexLate(answers) >= 0 {
		g.node.NoteLate()
		g.missedCutoff = true
		g.batch.late.missedCutoff.Store(true)
	}

	g.answered.Store(true)
	g.releaseWrites()
	if b := g.batch; b.outstanding.Add(-1) == 0 {
		chans.Signal(b.wake)
	}
}

// answer returns the node's answer, or why there is none.
func (s slot) answer() (events.Answer, error) {
	if s.group.err != nil {
		return events.Answer{}, s.group.err
	}
	return s.group.answers[s.index], nil
}

// acquireWrites waits until the node of g has room for the writes of g, which applies backpressure to the caller. It
// reports false if the coordinator's context ends first.
func (b *Batch) acquireWrites(g *group) bool {
	// A group from [Batch.Await] was given its weight there. For any other group, count the writes.
	if g.await == nil {
		g.weight = int64(len(g.reqs))
		for i := range g.reqs {
			if g.reqs[i].Update == events.UpdateRename { // it reads, writes and deletes
				g.weight += 2
			}
		}
	}

	if g.node.Writes.TryAcquire(g.weight) {
		return true
	}
	if err := g.node.Writes.Acquire(b.coord.Context, g.weight); err != nil {
		g.weight = 0
		return false
	}
	return true
}

// releaseWrites returns the write budget of an answered group.
func (g *group) releaseWrites() {
	if g.op.Writes() && g.weight > 0 {
		g.node.Writes.Release(g.weight)
	}
	g.weight = 0
}
