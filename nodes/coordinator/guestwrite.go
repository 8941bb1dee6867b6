package coordinator

import (
	"bytes"
	"sync"

	"dht/events"
)

// A guest is an owner that proposes a write itself, which saves the round trip to the key's coordinator; see
// paxos/guest.go. The writes that arrive at a busy node then also share one bundle, instead of one for each
// coordinator. This file decides which writes of clients are proposed that way, and forwards those that have had no
// effect.

// suitsGuest reports whether a guest can propose r.
func suitsGuest(op events.Op, r *events.Request) bool {
	// A transaction's request (Raw) and a request with an ID must go to the coordinator. Only the coordinator can end
	// the transaction's hold on the key ([events.Request.Reserve]), or recognize a resend by its ID.
	needsCoordinator := r.Raw || len(r.ID) > 0
	return op.Writes() && r.Update != events.UpdateRead && r.Update != events.UpdateRename && !needsCoordinator
}

// hasResponsiveCoordinator reports whether the local node can be a guest for r, and the key's coordinator has just
// answered. A guest does not ping, so on a node that has been cut off its write would end as unknown.
func (c *Coordinator) hasResponsiveCoordinator(r *events.Request) bool {
	name := c.Proposer.CoordinatorForGuest(r.Key, r.Level)
	return name != "" && c.router.Node(name).IsResponsive()
}

// doAsGuest proposes a write on the local node, and forwards it if that has had no effect.
func (c *Coordinator) doAsGuest(op events.Op, r events.Request, reply func(events.Answer, error)) {
	begun := c.Node.Clock.Now()
	reqs := []events.Request{r} // one allocation serves both the callback and the statistics
	c.writeAsGuest(op, r, func(a events.Answer) {
		if mustForward(&a) {
			c.newPending(op, reqs[0], 0, reply).start()
			return
		}

		reqs[0].To = c.Node.Name
		c.Node.RecordAnswers(op, reqs, []events.Answer{a}, begun)
		reply(a, a.Err())
	})
}

// writeAsGuest is like [paxos.Proposer.ProposeAsGuest] for a client's write. It passes an empty answer to done if this
// node cannot be a guest, or if the key is not suitable: it has had a recent conflict, is locked, or is being written.
func (c *Coordinator) writeAsGuest(op events.Op, r events.Request, done func(events.Answer)) {
	name := c.Proposer.CoordinatorForGuest(r.Key, r.Level)
	if name == "" || name == c.Node.Name { // the proposer checks that too, but only after the copies below
		done(events.Answer{})
		return
	}

	// A write that was forwarded beside this node's own write of the key would race with it, and one of them could end
	// as unknown if a disk stalls. So it waits. For the same reason, the key becomes contended, so that no new guest's
	// write races with the forwarded one.
	key := string(r.Key)
	if isFirst := c.guestWrites.begin(key, done); !isFirst {
		c.Proposer.Contended.Add([]byte(key))
		return
	}

	finish := func(a events.Answer) {
		followers := c.guestWrites.end(key)
		done(a)
		for _, follower := range followers {
			follower(events.Answer{})
		}
	}
	if c.Proposer.Contended.Has(r.Key) || !c.Proposer.IsFree(r.Key) {
		finish(events.Answer{})
		return
	}

	r.Key = bytes.Clone(r.Key)
	r.Value = bytes.Clone(r.Value)
	c.Proposer.ProposeAsGuest(op, &r, finish)
}

// awaitGuestWrite waits for the write of key that this node is proposing as a guest, if there is one, as a write does
// in [Coordinator.writeAsGuest].
func (c *Coordinator) awaitGuestWrite(key []byte) {
	done := make(chan struct{})
	if c.guestWrites.follow(string(key), func(events.Answer) { close(done) }) {
		c.Proposer.Contended.Add(key)
		c.Await(done, 0)
	}
}

// mustForward reports whether a guest's write has certainly had no effect. Only such a write may be sent again.
func mustForward(a *events.Answer) bool { return !isFinal(a) && a.Code != events.ErrUnknown }

// guestWrites holds the keys that the node is writing as a guest, each with the writes that wait for that. Their callers
// limit how many they have in flight. It is safe for concurrent use.
type guestWrites struct {
	mu        sync.Mutex
	followers map[string][]func(events.Answer)
}

// begin takes key and reports true. If key is taken, it adds follower to the result of [guestWrites.end] instead.
func (g *guestWrites) begin(key string, follower func(events.Answer)) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	followers, isTaken := g.followers[key]
	if isTaken {
		followers = append(followers, follower)
	}
	g.followers[key] = followers
	return !isTaken
}

// follow is like begin, but never takes key. It reports whether it has added follower.
func (g *guestWrites) follow(key string, follower func(events.Answer)) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	followers, isTaken := g.followers[key]
	if isTaken {
		g.followers[key] = append(followers, follower)
	}
	return isTaken
}

// end frees key, and returns the writes that have waited for it.
func (g *guestWrites) end(key string) []func(events.Answer) {
	g.mu.Lock()
	defer g.mu.Unlock()
	defer delete(g.followers, key)
	return g.followers[key]
}
