package pubsub

import (
	"context"
	"encoding/base64"
	"sync"
	"time"

	"dht/events"
	"dht/events/util/chans"
	"dht/events/util/sleep"
)

// announcer sends this node's subscriptions to the other nodes; see audience.go. It is safe for concurrent use.
//
// Each node first gets all subscriptions, and then those that change, one message at a time. After any doubt about what
// a node has, such as a failure or its restart, the announcer starts over. So no message needs a number.
type announcer struct {
	registry *Registry
	self     announcement // without subscriptions
	wake     chan struct{}

	ctx     context.Context
	stop    context.CancelFunc
	running sync.WaitGroup

	mu       sync.Mutex // is locked before the registry's
	changes  uint64     // counts the changes of subscriptions
	byNode   map[string]*recipient
	progress chan struct{} // closed when a message has been answered, or has failed
}

// recipient is what another node has been sent.
type recipient struct {
	run       events.Version // of the process that has the announcements
	pending   map[topic]bool // the changes that it lacks; nil if it needs everything
	confirmed uint64         // it has this many changes
	isSending bool
	isSilent  bool // nobody waits for it until it answers
}

// topic is a channel or a pattern.
type topic struct {
	name      string
	isPattern bool
}

// announceAgainAfter is the pause after a failure, and after each message to a leaf, whose radio should rest. It is
// also how often the announcer looks for nodes that have started.
const announceAgainAfter = time.Second

// Announce starts announcing the registry's subscriptions to peers, as those of the given node and process. It must be
// called before any other method, and at most once. The caller must call stop.
func (r *Registry) Announce(peers Peers, node string, run events.Version) (stop func()) {
	a := &announcer{
		registry: r,
		self:     announcement{Node: node, Run: run},
		wake:     make(chan struct{}, 1),
		byNode:   map[string]*recipient{},
		progress: make(chan struct{}),
	}
	a.ctx, a.stop = context.WithCancel(context.Background())
	r.peers = peers
	r.others.byNode = map[string]*audience{}
	r.announcer = a

	a.running.Go(a.run)
	return func() {
		a.stop()
		a.running.Wait()
	}
}

// noteChange schedules the announcement of a subscription. The caller must not hold the registry's mu.
func (r *Registry) noteChange(t topic) {
	a := r.announcer
	if a == nil {
		return
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	a.changes++
	for _, to := range a.byNode {
		if to.pending != nil {
			to.pending[t] = true
		}
	}
	chans.Signal(a.wake)
}

// AwaitAnnounced waits until the other nodes count this node's subscriptions as they are now. It does not wait for a
// leaf, a far node, or one that has failed to answer.
func (r *Registry) AwaitAnnounced() {
	a := r.announcer
	if a == nil {
		return
	}

	begun := time.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	changes := a.changes
	for _, node := range r.peers.Names() {
		patience := r.peers.Patience(node)
		if p := r.peers.Process(node); !p.IsUp || p.IsLeaf || patience == 0 {
			continue
		}

		to := a.recipient(node)
		deadline := begun.Add(patience)
		for to.confirmed < changes && !to.isSilent && a.ctx.Err() == nil {
			if !a.awaitProgress(deadline) && to.confirmed < changes {
				to.isSilent = true
			}
		}
	}
}

// awaitProgress releases mu until a message is answered or fails. It reports false if the deadline comes first.
func (a *announcer) awaitProgress(deadline time.Time) bool {
	progress := a.progress
	a.mu.Unlock()
	defer a.mu.Lock()

	timer := time.NewTimer(time.Until(deadline))
	defer timer.Stop()
	select {
	case <-progress:
		return true
	case <-timer.C:
		return false
	}
}

// recipient returns the state of a node. mu must be held.
func (a *announcer) recipient(node string) *recipient {
	if a.byNode[node] == nil {
		a.byNode[node] = &recipient{}
	}
	return a.byNode[node]
}

// run starts the messages that are due, until the announcer is stopped. A node without subscribers has no timer.
func (a *announcer) run() {
	var check <-chan time.Time
	for {
		select {
		case <-a.wake:
		case <-check:
		case <-a.ctx.Done():
			return
		}

		check = nil
		if isBehind := a.startMessages(); isBehind || a.registry.size.Load() > 0 {
			check = time.After(announceAgainAfter)
		}
	}
}

// startMessages sends a message to each node that lacks something. It reports whether a node that is down may have
// outdated counts.
func (a *announcer) startMessages() (isBehind bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	peers := a.registry.peers

	members := map[string]*recipient{}
	for _, node := range peers.Names() {
		to, p := a.recipient(node), peers.Process(node)
		members[node] = to
		if !p.IsUp || p.Run != to.run {
			to.pending = nil
		}

		switch {
		case !p.IsUp:
			isBehind = isBehind || !to.run.IsZero()
		case !to.isSending && (to.pending == nil || len(to.pending) > 0):
			to.run = p.Run
			to.isSending = true
			message, changes := a.nextMessage(to)
			a.running.Go(func() { a.send(node, to, message, changes, p.IsLeaf) })
		}
	}
	a.byNode = members
	return isBehind
}

// nextMessage takes as many pending changes as fit into a message. It also returns how many changes the node has once
// it has that. mu must be held.
func (a *announcer) nextMessage(to *recipient) (message []byte, changes uint64) {
	const overhead = len(`{"name":"","pattern":true,"count":4294967296},`)
	r := a.registry
	r.mu.RLock()
	defer r.mu.RUnlock()

	m := a.self
	if to.pending == nil {
		m.IsFirst = true
		to.pending = r.topics()
	}

	space := r.peers.MaxMessage() / 2
	for t := range to.pending {
		// Like the census, leave out a name to which no other node could publish.
		size := overhead + base64.StdEncoding.EncodedLen(len(t.name))
		if size < r.peers.MaxMessage()/4 {
			if size > space {
				return encodeCensus(m), to.confirmed
			}
			space -= size
			count := int64(len((*r.table(t.isPattern))[t.name]))
			m.Subscriptions = append(m.Subscriptions, Subscription{[]byte(t.name), t.isPattern, count})
		}
		delete(to.pending, t)
	}
	return encodeCensus(m), a.changes
}

// topics returns all that have subscribers on this node. mu must be held.
func (r *Registry) topics() map[topic]bool {
	all := map[topic]bool{}
	for _, isPattern := range []bool{false, true} {
		for name := range *r.table(isPattern) {
			all[topic{name, isPattern}] = true
		}
	}
	return all
}

// send delivers one message, and then lets the next one follow.
func (a *announcer) send(node string, to *recipient, message []byte, changes uint64, isLeaf bool) {
	answer, err := a.registry.peers.Announce(a.ctx, node, message)
	hasFailed := err != nil || string(answer) != accepted

	a.mu.Lock()
	to.isSilent = hasFailed
	if hasFailed {
		to.pending = nil
	} else {
		to.confirmed = changes
	}
	close(a.progress)
	a.progress = make(chan struct{})
	a.mu.Unlock()

	if hasFailed || isLeaf {
		_ = sleep.For(a.ctx, announceAgainAfter) // after a stop, nothing follows
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	to.isSending = false
	chans.Signal(a.wake)
}
