// Package presence tracks which nodes are up, as seen by one node or client.
//
// A node counts as up for 3 s after its last message, or for three heartbeat intervals if that is longer, up to 30 s.
// A distant node gets 20 round trips, because TCP needs several to recover from lost packets.
// It counts as down at once if it announces its shutdown, refuses a connection, or times out and has sent nothing
// since.
//
// This view can be wrong. It only decides which node to try first and which to wait for, never which node owns a key.
// The package has no clock and no network: the caller reports each message with its time.
package presence

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dht/events"
)

// UpFor is how long a node counts as up after it was heard that has this interval.
func UpFor(interval events.BeatInterval) time.Duration { return 3 * interval.Duration() }

// Ever is longer than any process runs.
const Ever = 100 * 365 * 24 * time.Hour

// refusesFor is how long it counts that nobody listened for a node. Who is down is tried at
// each beat: a machine that was switched off meanwhile refuses no longer, it is silent.
const refusesFor = 3 * events.BeatEvery / 2

// goesFor is how long a node may take to go. It still answers then, which says nothing new.
const goesFor = events.BeatEvery / 2

// Nodes is who is up, as far as one process hears. Who has heard nobody for [UpFor]
// knows nothing, and takes all for up: at its start, and after it was stopped or cut
// off itself.
//
// Asking takes no lock. Safe for concurrent use.
type Nodes struct {
	upFor    time.Duration              // after a node was heard, at least; see [New]
	begun    time.Time                  // times count from here: the machine's clock may be set
	listened atomic.Int64               // when anybody was heard last
	nodes    atomic.Pointer[[]*present] // that may be up or down, in map order

	mu sync.Mutex // held while any of it changes
}

// present is one node.
type present struct {
	name         string
	upFor        int64          // after it was heard
	minUpFor     time.Duration  // what its distance requires
	until        atomic.Int64   // when it is down unless it is heard
	refusesUntil atomic.Int64   // asking it costs no time until then, though it is down: see [Nodes.Refuses]
	heard        int64          // when it was last; negative before
	run          events.Version // that was heard
	gone         bool           // that run was held for gone before its time
	going        int64          // until when it is going, as it has said
}

// New knows of no nodes yet. Who hears beats holds a node for down when it was silent for upFor, which is [UpFor]
// of his own interval, or of the node's where that is longer. For others silence says nothing, and upFor is [Ever].
func New(now time.Time, upFor time.Duration) *Nodes {
	p := &Nodes{begun: now, upFor: upFor}
	p.listened.Store(-int64(upFor))
	p.nodes.Store(&[]*present{})
	return p
}

// SetNames says which nodes there are. What was heard of them stays.
func (p *Nodes) SetNames(names []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	nodes := make([]*present, 0, len(names))
	for _, name := range names {
		n := p.find(name)
		if n == nil {
			n = &present{name: name, upFor: int64(p.upFor), heard: -1}
			n.until.Store(p.listened.Load() + n.upFor)
		}
		nodes = append(nodes, n)
	}
	p.nodes.Store(&nodes)
}

func (p *Nodes) find(name string) *present {
	nodes := *p.nodes.Load()
	if i := slices.IndexFunc(nodes, func(n *present) bool { return n.name == name }); i >= 0 {
		return nodes[i]
	}
	return nil
}

// Up reports whether a node is up. Those that are not known are.
func (p *Nodes) Up(name string, now time.Time) bool {
	at := int64(now.Sub(p.begun))
	n := p.find(name)
	return n == nil || at < n.until.Load() || p.deaf(at)
}

// WasHeard reports whether a node was ever heard. Until then it is only assumed to be up.
func (p *Nodes) WasHeard(name string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := p.find(name)
	return n != nil && n.heard >= 0
}

// Refuses reports whether nobody listened for a node a moment ago. It may have come back
// since, and if not it refuses again at once: who needs it asks it, though it is down.
func (p *Nodes) Refuses(name string, now time.Time) bool {
	n := p.find(name)
	return n != nil && int64(now.Sub(p.begun)) < n.refusesUntil.Load()
}

// Down lists the nodes that are down.
func (p *Nodes) Down(now time.Time) (names []string) {
	at := int64(now.Sub(p.begun))
	for _, n := range *p.nodes.Load() {
		if at >= n.until.Load() && !p.deaf(at) {
			names = append(names, n.name)
		}
	}
	return names
}

// deaf reports whether nobody was heard for too long to say anything of one.
func (p *Nodes) deaf(at int64) bool { return at-p.listened.Load() >= int64(p.upFor) }

// Listen says that this process listens, be it only to itself. Where it had not for a
// while, all others have time again to be heard.
func (p *Nodes) Listen(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.listen(now)
}

func (p *Nodes) listen(now time.Time) (at int64) {
	at = int64(now.Sub(p.begun))
	if p.deaf(at) {
		for _, n := range *p.nodes.Load() {
			n.until.Store(at + n.upFor)
		}
	}
	p.listened.Store(max(at, p.listened.Load()))
	return at
}

// Heard takes a word of a node, whatever it says, from that run of its process, which beats at that interval.
func (p *Nodes) Heard(name string, run events.Version, interval events.BeatInterval, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	at := p.listen(now)
	if n := p.find(name); n != nil {
		switch {
		case n.run != run, p.upFor == Ever: // then nothing but [Nodes.Gone] says again that it is down
			n.run, n.gone = run, false
		case at < n.going:
			return
		}
		n.heard, n.upFor = at, int64(max(p.upFor, UpFor(interval), n.minUpFor))
		n.until.Store(at + n.upFor)
	}
}

// silentTrips is for how many round trips a node may be silent.
const silentTrips = 20

// SetDistance records the round trip to a node. It applies from the node's next message.
func (p *Nodes) SetDistance(name string, roundTrip time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n := p.find(name); n != nil {
		n.minUpFor = min(silentTrips*roundTrip, UpFor(events.LeafInterval))
	}
}

// Going takes it that a run of a node says that it is going. It counts for the one that
// was heard, or where none was.
func (p *Nodes) Going(name string, run events.Version, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n := p.find(name); n != nil && (n.run == run || n.run.IsZero()) {
		at := p.listen(now)
		if !n.gone {
			n.going = at + int64(goesFor)
		}
		n.leave(at)
	}
}

// Gone says that nobody listened for a node at that time: it is down, unless it was heard
// since.
func (p *Nodes) Gone(name string, when, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	at := p.listen(now)
	if n := p.find(name); n != nil && n.heard <= int64(when.Sub(p.begun)) {
		n.leave(at)
		n.refusesUntil.Store(int64(when.Sub(p.begun)) + int64(refusesFor))
	}
}

// Unanswered says that a node has not answered in time what it was asked then: it is down until it is heard
// again, unless it was since. Nobody else can make that up, so it counts each time.
func (p *Nodes) Unanswered(name string, asked, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	at := p.listen(now)
	if n := p.find(name); n != nil && n.heard <= int64(asked.Sub(p.begun)) {
		n.until.Store(min(at, n.until.Load()))
	}
}

// leave holds a node for down before its time. Somebody may have made that up, or have
// been wrong: when that run is heard again, only its silence counts from then on.
func (n *present) leave(at int64) {
	if !n.gone {
		n.gone = true
		n.until.Store(min(at, n.until.Load()))
	}
}
