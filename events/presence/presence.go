// Package presence tracks which nodes are up, as seen by one node or client.
//
// A node counts as up for 3 s after its last message, or for three heartbeat intervals if that is longer, up to 30 s.
// A distant node counts as up for 20 round trips, because TCP needs several to recover from lost packets. A node counts
// as down at once if it announces its shutdown, refuses a connection, or times out and has sent nothing since.
//
// This view can be wrong. It only decides which node to try first and which to wait for, never which node owns a key.
// The package has no clock and no network: the caller reports each message with its time.
//
// A node that was wrongly marked down is up again with its next heartbeat. A shutdown notice may be forged, so it is
// believed only once for each run (process) of a node. A process that was itself paused or cut off cannot judge the
// silence of others, and treats all nodes as up.
//
// Package client acts on these signs too. It suspects its NATS server when a request is late, or when heartbeats stop
// together: those of all nodes or, with several copies, of most. On a fast link it changes servers 1.75 s after the
// last message, or after 3.25 s if the server still answers pings. It leaves only once a server has accepted a new
// connection. Meanwhile, requests over TCP go on with the last map.
package presence

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dht/events"
)

// UpFor returns how long a node with the given heartbeat interval counts as up after a message.
func UpFor(interval events.BeatInterval) time.Duration { return 3 * interval.Duration() }

// Ever is longer than any process runs.
const Ever = 100 * 365 * 24 * time.Hour

// refusesFor is how long a refused connection is remembered. Down nodes are redialed at each heartbeat, which renews
// the record while the node keeps refusing. If its machine is switched off, dials time out and the record expires.
const refusesFor = 3 * events.BeatEvery / 2

// shutdownTime is how long a node may take to shut down. Its messages during that time do not make it count as up.
const shutdownTime = events.BeatEvery / 2

// Nodes tracks which nodes are up. A process that has received nothing for [UpFor] cannot tell, and treats all nodes as
// up. That happens at its start, and after it was paused or cut off.
//
// It is safe for concurrent use, and Up takes no lock.
type Nodes struct {
	minTimeout  time.Duration           // the shortest silence after which a node is down; see [New]
	begun       time.Time               // origin of all times, since the wall clock may be set
	lastFromAny atomic.Int64            // time of the last message from any node
	nodes       atomic.Pointer[[]*node] // in map order

	mu sync.Mutex // serializes changes
}

// node is the state of one node. Its times are nanoseconds since [Nodes.begun]. Fields that are not atomic are guarded
// by the mutex of Nodes.
type node struct {
	name            string
	timeout         int64          // the silence after which it is down
	distanceTimeout time.Duration  // the least timeout that its distance requires
	until           atomic.Int64   // when it counts as down without another message
	refusesUntil    atomic.Int64   // see [Nodes.Refuses]
	heard           int64          // time of its last message; negative if there was none
	run             events.Version // the process that sent it
	markedDown      bool           // that process was marked down before its timeout
	shutdownEnds    int64          // end of the shutdown that it has announced
}

// markDownOnce marks a node down before its timeout. The cause may be forged or wrong, so this works only once for each
// process.
func (n *node) markDownOnce(at int64) {
	if !n.markedDown {
		n.markedDown = true
		n.until.Store(min(at, n.until.Load()))
	}
}

// New returns an empty set. A node counts as down after upFor without a message, or after [UpFor] of its own interval
// if that is longer. A caller that receives heartbeats passes UpFor of its interval; any other passes [Ever].
func New(now time.Time, upFor time.Duration) *Nodes {
	p := &Nodes{begun: now, minTimeout: upFor}
	// Begin as if nothing had been received for upFor, so that all nodes count as up.
	p.lastFromAny.Store(-int64(upFor))
	p.nodes.Store(&[]*node{})
	return p
}

// SetNames sets the nodes to track. Those already known keep their state.
func (p *Nodes) SetNames(names []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	nodes := make([]*node, 0, len(names))
	for _, name := range names {
		n := p.find(name)
		if n == nil {
			n = &node{name: name, timeout: int64(p.minTimeout), heard: -1}
			n.until.Store(p.lastFromAny.Load() + n.timeout)
		}
		nodes = append(nodes, n)
	}
	p.nodes.Store(&nodes)
}

func (p *Nodes) find(name string) *node {
	nodes := *p.nodes.Load()
	if i := slices.IndexFunc(nodes, func(n *node) bool { return n.name == name }); i >= 0 {
		return nodes[i]
	}
	return nil
}

// Up reports whether a node is up. Unknown nodes count as up.
func (p *Nodes) Up(name string, now time.Time) bool {
	at := int64(now.Sub(p.begun))
	n := p.find(name)
	return n == nil || at < n.until.Load() || p.isIsolated(at)
}

// WasHeard reports whether a node has ever sent a message. Until then it is only assumed to be up.
func (p *Nodes) WasHeard(name string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := p.find(name)
	return n != nil && n.heard >= 0
}

// Silence returns the time since a node's last message, or zero if there was none.
func (p *Nodes) Silence(name string, now time.Time) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n := p.find(name); n != nil && n.heard >= 0 {
		return now.Sub(p.begun) - time.Duration(n.heard)
	}
	return 0
}

// Refuses reports whether a node has just refused a connection. It is worth trying anyway: either it has restarted, or
// it refuses again at once.
func (p *Nodes) Refuses(name string, now time.Time) bool {
	n := p.find(name)
	return n != nil && int64(now.Sub(p.begun)) < n.refusesUntil.Load()
}

// Down lists the nodes that are down.
func (p *Nodes) Down(now time.Time) (names []string) {
	at := int64(now.Sub(p.begun))
	for _, n := range *p.nodes.Load() {
		if at >= n.until.Load() && !p.isIsolated(at) {
			names = append(names, n.name)
		}
	}
	return names
}

// isIsolated reports whether no message has arrived for so long that one node's silence proves nothing.
func (p *Nodes) isIsolated(at int64) bool { return at-p.lastFromAny.Load() >= int64(p.minTimeout) }

// Listen records that this process receives messages, even if they are only its own. If it had received none for so
// long that all nodes counted as up, the timeouts of all nodes start again.
func (p *Nodes) Listen(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.listen(now)
}

// listen is like [Nodes.Listen], and returns now as a time since p.begun. The caller holds mu.
func (p *Nodes) listen(now time.Time) (at int64) {
	at = int64(now.Sub(p.begun))
	if p.isIsolated(at) {
		for _, n := range *p.nodes.Load() {
			n.until.Store(at + n.timeout)
		}
	}
	p.lastFromAny.Store(max(at, p.lastFromAny.Load()))
	return at
}

// Heard records any message from the given process of a node, and that node's heartbeat interval.
func (p *Nodes) Heard(name string, run events.Version, interval events.BeatInterval, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()

	at := p.listen(now)
	if n := p.find(name); n != nil {
		// A new process can be marked down again; see [node.markDownOnce]. If the caller receives no heartbeats, nodes
		// never time out and must be marked down each time, so every message allows it again.
		neverTimesOut := p.minTimeout == Ever
		switch {
		case n.run != run, neverTimesOut:
			n.run = run
			n.markedDown = false
		case at < n.shutdownEnds:
			// The process has announced its shutdown, and its last messages must not make it count as up.
			return
		}

		n.heard = at
		n.timeout = int64(max(p.minTimeout, UpFor(interval), n.distanceTimeout))
		n.until.Store(at + n.timeout)
	}
}

// silentTrips is for how many round trips a node may be silent.
const silentTrips = 20

// SetDistance records the round trip to a node. It applies from the node's next message.
func (p *Nodes) SetDistance(name string, roundTrip time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n := p.find(name); n != nil {
		n.distanceTimeout = min(silentTrips*roundTrip, UpFor(events.LeafInterval))
	}
}

// Going records that a process has announced its shutdown. It is ignored if another process of that node is known.
func (p *Nodes) Going(name string, run events.Version, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n := p.find(name); n != nil && (n.run == run || n.run.IsZero()) {
		at := p.listen(now)
		if !n.markedDown {
			n.shutdownEnds = at + int64(shutdownTime)
		}
		n.markDownOnce(at)
	}
}

// Gone records that a node refused a connection at the time when. Unless the node has sent a message since, it is
// marked down. That works only once for each process of the node; see [node.markDownOnce].
func (p *Nodes) Gone(name string, when, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	at := p.listen(now)
	if n := p.find(name); n != nil && n.heard <= int64(when.Sub(p.begun)) {
		n.markDownOnce(at)
		n.refusesUntil.Store(int64(when.Sub(p.begun)) + int64(refusesFor))
	}
}

// Unanswered records that a request sent at the given time has timed out. Unless the node has sent a message since, it
// is down until its next one. A timeout cannot be forged, so each one counts.
func (p *Nodes) Unanswered(name string, asked, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	at := p.listen(now)
	if n := p.find(name); n != nil && n.heard <= int64(asked.Sub(p.begun)) {
		n.until.Store(min(at, n.until.Load()))
	}
}
