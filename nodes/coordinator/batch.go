package coordinator

import (
	"cmp"
	"fmt"
	"hash/maphash"
	"slices"
	"sync/atomic"
	"time"

	"dht/events"
	"dht/events/quorum"
	"dht/nodes/placement"
)

// Batch is what one caller has asked and not yet answered. For each node concerned
// the requests make one message, as long as they are of one kind. Each request is a
// question; questions are numbered in the order of asking, from 0 on. It is for one
// goroutine.
type Batch struct {
	coord        *Coordinator
	flushEarlier func()
	giveUp       func()

	roster      *roster // by the map that was in force when it asked first; nil: it has not
	changing    bool    // the map, see again
	items       []batchItem
	slots       []slot
	open        []*group // by the index of the node; nil where nothing is to be sent
	used        []*group // sent or open
	spare       []*group
	outstanding atomic.Int32  // groups without answers, and one until Wait
	wake        chan struct{} // holds a token when left has come to zero, now or before
	failed      atomic.Bool   // some group has no answers
	timeouts    []nodeTimeout // who did not answer in time something of what came together

	expectedBytes int  // bytes of values that come back behind writes
	heldUnits     int  // of the room for values, in units of groupRoom
	aheadUnits    int  // of the same room, for gets that are decided before their turn
	holdsFallback bool // room for a value that had none
	starved       bool // there was none in time
	fetching      bool // such a value

	keys   []trackedKey // that requests behind must be checked against
	reads  int          // of keys
	writes int
	mixed  bool // reads at other nodes come in the order of the writes

	lateReads map[string]lateRead // by key

	mapRetries    int       // for whether nodes go by the same map
	mapRetryUntil time.Time // there are no more
}

// batchItem is one request for one key to all its owners.
type batchItem struct {
	op    events.Op
	req   events.Request
	first int // of its slots, one for each owner that is asked
	n     int
	need  int  // of them must hold the same, at several copies; 0: there are none
	owned bool // it was put to the key's owners
	late  bool // it was asked again, after those behind it

	decision *decision // from when it is made until it is read
}

// slot is where the answer of one node will stand.
type slot struct {
	group *group
	index int
}

// group is one message to one node.
type group struct {
	batch     *Batch
	node      *node
	index     int // of the node
	op        events.Op
	reqs      []events.Request
	bytes     int
	values    int                    // that may come back and cannot be asked for again
	weight    int64                  // of the room for writes
	await     func(done func(error)) // asks instead, see [Batch.Await]
	answers   []events.Answer
	answerBuf []events.Answer // empty, for those of this node
	err       error           // no answers came: maybe a *[NoAnswer]
	sent      time.Time       // to another node
	required  bool            // nobody else can be asked for some of it
	closed    atomic.Bool     // it is answered, or not waited for any more
	answered  atomic.Bool     // and may be read
	abandoned bool            // it was not answered, and may be later
	onLocal   func([]events.Answer)
	onReply   func([]events.Answer, error)
	onAwait   func(error)
}

const (
	MaxValues     = 64   // old values held at once; so many fit one message
	maxItems      = 4096 // open at once: a node takes so many writes from each of several callers
	maxGroup      = 256
	maxGroupBytes = 1 << 20
)

// NewBatch returns a batch. answerEarlier is called while something is being asked
// for which what was asked before must be answered first: it reads the outcomes and
// lets them go, see [Batch.ReleaseValues]. giveUp is called when there is no room for a value
// in time: the caller is to be left.
func (c *Coordinator) NewBatch(answerEarlier, giveUp func()) *Batch {
	b := &Batch{coord: c, flushEarlier: answerEarlier, giveUp: giveUp, wake: make(chan struct{}, 1)}
	b.outstanding.Store(1)
	return b
}

// Len is how many questions there are.
func (b *Batch) Len() int { return len(b.items) }

// Full reports whether what was asked is to be answered before more is.
func (b *Batch) Full() bool {
	return len(b.items) >= maxItems || b.expectedBytes >= budgetUnit || b.heldUnits >= MaxValues
}

// Submit puts r to every owner of its key. What no node would take is not sent to one.
func (b *Batch) Submit(op events.Op, r events.Request) {
	if err := ValidateRequest(&r); err != nil {
		b.Refuse(op, err)
		return
	}
	b.initRoster()
	if r.Old {
		b.reserveValue()
	}
	b.items = append(b.items, batchItem{op: op, req: r, owned: true})
	b.dispatch(len(b.items) - 1)
}

// dispatch asks for question i, by the map that the batch goes by.
func (b *Batch) dispatch(i int) {
	var room [8]int
	q, by := &b.items[i], b.roster
	q.req.Map, q.req.To = by.m.ID(), "" // by another map nobody may have to coordinate it
	op, r, owners := q.op, q.req, by.m.Owners(q.req.Key, room[:0])
	copies, remote := by.m.Copies() > 1, len(owners) > 1 || owners[0] != by.self
	if copies { // a write must not overtake reads at the others
		owners = b.coord.preferred(by.m, owners, kindOf(op, &r))
		remote = op != events.OpGet || owners[0] != by.self
	}
	op = b.order(i, op, &r, remote)
	q.decision = nil // it rests on the answers to an earlier try
	switch {
	case b.roster != by: // what was asked earlier had to be asked again
		b.dispatch(i)
		return
	case copies && op != events.OpGet:
		owners = b.pickCoordinator(i, owners)
		fallthrough
	case copies:
		b.dispatchReplicated(q, op, r, owners)
		return
	}
	q.first, q.n = len(b.slots), len(owners)
	for i, node := range owners {
		r.Owner = int32(i + 1)
		at := b.enqueue(node, op, &r)
		at.group.required = at.group.required || len(owners) == 1
		b.slots = append(b.slots, at)
	}
}

// SubmitLocal puts the requests of one message to this node alone.
func (b *Batch) SubmitLocal(op events.Op, reqs []events.Request) {
	b.initRoster()
	if op.Lists() {
		b.Wait() // what was written before is listed
		b.addItem(op, b.enqueue(b.roster.self, op, &reqs[0]))
		b.Wait()
		return
	}
	room := maxOrderedReadBytes
	for i := range reqs {
		r := &reqs[i]
		if r.Old {
			b.reserveValue()
		}
		if r.Update == events.UpdateRead { // of one message they must fit one answer
			r.Limit = min(cmp.Or(r.Limit, events.MaxValue), max(room, unknownSizeLimit))
			room -= r.Limit
			b.expectedBytes += r.Limit
		}
		if len(r.Other) > 0 {
			b.orderWrite(maphash.Bytes(hashSeed, r.Other), false)
			b.trackKey(trackedKey{hash: maphash.Bytes(hashSeed, r.Other), item: len(b.items), write: true, size: unknownSize})
		}
		q := batchItem{op: op, req: *r, n: 1}
		asked := b.order(len(b.items), op, r, false)
		q.first = len(b.slots)
		b.items = append(b.items, q)
		b.slots = append(b.slots, b.enqueue(b.roster.self, asked, r))
	}
}

// Refuse asks nobody: this node's refusal is the answer.
func (b *Batch) Refuse(op events.Op, err error) {
	b.initRoster()
	g := b.newGroup(b.roster.self, "")
	g.answers = []events.Answer{b.coord.Node.Refuse(err)}
	b.addItem(op, slot{g, 0})
}

// Await asks the node called name by a way of the caller's own: start is called, once the
// node may be sent so many writes, and calls what it is given when that is answered, or with
// why it is not, see [Batch.Failure].
func (b *Batch) Await(name string, op events.Op, writes int, start func(done func(error))) {
	b.initRoster()
	if op != events.OpPut && op != events.OpDelete {
		b.reserveValue()
	}
	node := b.roster.index(name)
	if node < 0 {
		g := b.newGroup(b.roster.self, op)
		g.err = &NoAnswer{Cause: fmt.Errorf("the map has no node %q", name)}
		b.addItem(op, slot{g, 0})
		return
	}
	if g := b.open[node]; g != nil {
		b.send(g)
	}
	g := b.newGroup(node, op)
	g.await = start
	if op.Writes() {
		g.weight = int64(writes)
	}
	b.addItem(op, slot{g, 0})
	b.send(g)
}

// addItem notes that the answer will stand in one slot.
func (b *Batch) addItem(op events.Op, answer slot) {
	b.items = append(b.items, batchItem{op: op, first: len(b.slots), n: 1})
	b.slots = append(b.slots, answer)
}

// enqueue adds r to the message for a node.
func (b *Batch) enqueue(node int, op events.Op, r *events.Request) slot {
	g := b.open[node]
	joins := g != nil && (g.op == op || r.Update == events.UpdateRead && g.op.Writes())
	if g != nil && (!joins || len(g.reqs) >= maxGroup || g.bytes > maxGroupBytes || g.values >= MaxValues) {
		b.send(g)
		g = nil
	}
	if g == nil {
		g = b.newGroup(node, op)
		b.open[node] = g
	}
	g.bytes += len(r.Key) + len(r.Value)
	if r.Old {
		g.values++
	}
	g.reqs = append(g.reqs, *r)
	return slot{g, len(g.reqs) - 1}
}

// newGroup takes a group from what was answered where there is one.
func (b *Batch) newGroup(node int, op events.Op) *group {
	var g *group
	if last := len(b.spare) - 1; last >= 0 {
		g, b.spare = b.spare[last], b.spare[:last]
	} else {
		g = &group{batch: b}
		g.onLocal, g.onReply, g.onAwait = g.completeLocal, g.complete, g.completeAwait
	}
	g.node, g.index, g.op = b.roster.nodes[node], node, op
	b.used = append(b.used, g)
	return g
}

// send asks one node what its group holds.
func (b *Batch) send(g *group) {
	b.open[g.index] = nil
	b.outstanding.Add(1)
	if g.op == events.OpGet && g.await == nil {
		b.limitReply(g)
	}
	switch {
	case g.op.Writes() && !b.acquireWrites(g):
		g.onReply(nil, &NoAnswer{Cause: errClosing})
	case g.index == b.roster.self:
		g.answerBuf = slices.Grow(g.answerBuf, len(g.reqs))
		b.coord.Proposer.DoUnbounded(g.op, g.reqs, g.answerBuf, g.onLocal)
	case b.timedOut(g):
		g.onReply(nil, &NoAnswer{Cause: errUnresponsive})
	case b.coord.isDown(g.node.name):
		g.onReply(nil, &NoAnswer{Cause: errDown})
	case g.await != nil:
		g.await(g.onAwait)
	default:
		g.sent = b.coord.Node.Clock.Now()
		g.node.peer.Send(g.op, g.reqs, g.onReply)
	}
}

// completeLocal takes what this node answers.
func (g *group) completeLocal(answers []events.Answer) { g.complete(answers, nil) }

func (g *group) completeAwait(err error) { g.complete(nil, err) }

// complete takes what a node answers.
func (g *group) complete(answers []events.Answer, err error) {
	if g.op == events.OpGet && !g.sent.IsZero() {
		g.node.recordAnswer(kindGet, g.sent, err)
	}
	if !g.closed.CompareAndSwap(false, true) {
		return
	}
	if g.answers = answers; err != nil {
		g.err = err
		g.batch.failed.Store(true)
	}
	g.answered.Store(true)
	g.releaseWrites()
	if b := g.batch; b.outstanding.Add(-1) == 0 {
		select {
		case b.wake <- struct{}{}:
		default:
		}
	}
}

// Wait sends what is open and waits until all is answered, or others have to be asked.
func (b *Batch) Wait() {
	for _, g := range b.open {
		if g != nil {
			b.send(g)
		}
	}
	for b.outstanding.Add(-1); b.outstanding.Load() > 0; {
		b.coord.Await(b.wake, b.hedgeDelay())
		b.abandonLate()
	}
	b.outstanding.Store(1)
	b.recordTimeouts()
}

// answer is what the node said, or why nothing came.
func (s slot) answer() (events.Answer, error) {
	if s.group.err != nil {
		return events.Answer{}, s.group.err
	}
	return s.group.answers[s.index], nil
}

// ReleaseValues lets go of the values that answer questions from to before to.
func (b *Batch) ReleaseValues(from, to int) {
	for _, q := range b.items[from:to] {
		for _, at := range b.slots[q.first : q.first+q.n] {
			if at.index < len(at.group.answers) {
				at.group.answers[at.index].Value = nil
			}
		}
	}
}

// Reset forgets everything; what callers hold of it is void. All that was asked must
// be answered.
func (b *Batch) Reset() {
	for _, g := range b.used {
		if g.abandoned { // it may be answered yet
			continue
		}
		clear(g.reqs)
		clear(g.answerBuf[:min(len(g.answers), cap(g.answerBuf))])
		*g = group{batch: b, reqs: g.reqs[:0], answerBuf: g.answerBuf, onLocal: g.onLocal, onReply: g.onReply, onAwait: g.onAwait}
		b.spare = append(b.spare, g)
	}
	clear(b.used)
	clear(b.items)
	clear(b.slots)
	b.used, b.items, b.slots = b.used[:0], b.items[:0], b.slots[:0]
	b.roster, b.expectedBytes, b.mixed, b.mapRetries, b.lateReads = nil, 0, false, 0, nil
	b.clearKeys()
	b.releaseBudget()
	if cap(b.items) > maxItems { // after a command with very many keys
		b.ReleaseBuffers()
	}
}

// ReleaseBuffers gives back the memory of a batch that was reset, until it is used again.
func (b *Batch) ReleaseBuffers() {
	b.items, b.slots, b.used, b.spare, b.keys = nil, nil, nil, nil, nil
}

// roster is the nodes by one cluster map: in its order, and behind them those of earlier
// maps that may still hold records. It never changes.
type roster struct {
	m     *placement.Map
	names []string
	nodes []*node
	self  int
}

// index of the node called name, -1 when there is none.
func (r *roster) index(name string) int { return slices.Index(r.names, name) }

// roster is that of the map in force.
func (c *Coordinator) roster() *roster {
	members := c.Node.Members()
	if r := c.last.Load(); r != nil && r.m == members.View().Map {
		return r
	}
	view := members.View()
	r := &roster{m: view.Map, names: view.Names()}
	for _, name := range r.names {
		r.nodes = append(r.nodes, c.Proposer.router.node(name))
	}
	r.self = r.index(c.Node.Name)
	c.last.Store(r)
	return r
}

// initRoster lets the batch go by the map in force, unless it goes by one.
func (b *Batch) initRoster() {
	if b.roster == nil {
		b.useRoster(b.coord.roster())
	}
}

// useRoster lets it go by another map. Nothing may be open.
func (b *Batch) useRoster(r *roster) {
	b.roster, b.changing = r, !b.coord.Node.Members().View().Over()
	if len(b.open) != len(r.nodes) {
		b.open = make([]*group, len(r.nodes))
	}
}

// dispatchReplicated asks for a key with several copies: a write its coordinator, a get as many
// owners as must agree, and this node first where it is one of them. A get of what this
// pipeline writes goes the way of the writes.
func (b *Batch) dispatchReplicated(q *batchItem, op events.Op, r events.Request, owners []int) {
	q.n, q.need, q.first = 1, 0, len(b.slots)
	if op == events.OpGet {
		q.need = quorum.Needed(r.Level, len(owners))
		q.n = q.need
		if i := slices.Index(owners, b.roster.self); i > 0 {
			copy(owners[1:], owners[:i])
			owners[0] = b.roster.self
		}
		r.Alone = q.n == 1
	} else {
		r.To = b.roster.names[owners[0]]
		q.req.To = r.To
	}
	for i, node := range owners[:q.n] {
		r.Head = r.Head || i > 0 // one value is enough
		at := b.enqueue(node, op, &r)
		at.group.required = at.group.required || q.need == len(owners)
		b.slots = append(b.slots, at)
	}
}

// agreed is the answer to a get where all owners that were asked hold the same: mostly
// they do.
func (b *Batch) agreed(q *batchItem) *events.Answer {
	var first *events.Answer
	for _, at := range b.slots[q.first : q.first+q.n] {
		if at.group.err != nil {
			return nil
		}
		a := &at.group.answers[at.index]
		if first == nil {
			first = a
		}
		if !isFinal(a) || a.HasEnded() || a.Under() != first.Under() {
			return nil
		}
	}
	return first
}

// pickCoordinator puts the owner in front that is to coordinate the write of question i: the first one that
// is there, or the one that this pipeline has asked to write the key before, and which may be at it.
func (b *Batch) pickCoordinator(i int, owners []int) []int {
	hash := maphash.Bytes(hashSeed, b.items[i].req.Key)
	for _, t := range b.keys {
		if t.hash != hash || !t.write || t.item >= i {
			continue
		}
		if at := slices.Index(owners, b.roster.index(b.items[t.item].req.To)); at >= 0 {
			owners[0], owners[at] = owners[at], owners[0]
			return owners
		}
	}
	for range owners {
		owners = b.coord.preferred(b.roster.m, owners, kindWrite)
		if b.isResponsive(b.roster.nodes[owners[0]]) {
			break
		}
	}
	return owners
}

// isResponsive reports whether a node answers; it is asked, unless it has answered just now.
func (b *Batch) isResponsive(n *node) bool {
	if n.isResponsive() {
		return true
	}
	answered := make(chan struct{}, 1)
	var err error
	n.probe(func(why error) {
		err = why
		answered <- struct{}{}
	})
	b.coord.Await(answered, 0)
	return err == nil
}

// coordinators are the owners of a key in the order in which they are to coordinate it.
func (c *Coordinator) coordinators(m *placement.Map, key []byte) []string {
	return m.Names(c.preferred(m, m.Owners(key, nil), kindCoordinated))
}

// preferred puts the owners that are up in front, in their order, for requests of a kind: the first
// one coordinates.
func (c *Coordinator) preferred(m *placement.Map, owners []int, k kind) []int {
	up, now := 0, c.Node.Clock.Now()
	for i, owner := range owners {
		if !c.Proposer.isUp(m.NodeName(owner), k, now) {
			continue
		}
		copy(owners[up+1:i+1], owners[up:i])
		owners[up] = owner
		up++
	}
	return owners
}
