package coordinator

import (
	"hash/maphash"
	"slices"

	"dht/events"
	"dht/events/quorum"
	"dht/nodes/placement"
)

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
