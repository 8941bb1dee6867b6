package bus

import (
	"sync"
	"time"

	"dht/events"
)

// awayWindow is for how long after its own trouble a node blames itself for the losses that it notices. After a return,
// it takes a few heartbeats to notice one.
const awayWindow = 30 * time.Second

// maxCheckDelay is how late a periodic check may be before the process counts as frozen. The other nodes count it as
// down after about as long.
const maxCheckDelay = 2 * events.BeatEvery

// The ways in which a node can be away.
const (
	awayInMinority   = "it reached fewer than half of the voting nodes"
	awayDisconnected = "it lost its connection to the NATS server"
	awayFromHub      = "it lost its hub"
	awayFrozen       = "it was frozen or asleep"
	awayBehind       = "it fell behind the published messages"
)

// absence remembers when this node was last away: when it had trouble of its own that can lose published messages.
// Redis closes a subscriber's connection only for the subscriber's own trouble, and many programs exit when it does. So
// a loss that another machine has caused must not close connections.
//
// It is safe for concurrent use.
type absence struct {
	interval time.Duration // the longest time between two checks

	mu      sync.Mutex // guards the fields below
	checked time.Time  // zero before the first check
	hub     HubLink    // at the last check
	why     string     // one of the constants above; empty if the node was never away
	at      time.Time
}

// HubLink describes a leaf's current connection to its hub. It is zero if there is none.
type HubLink struct {
	Server string // the name of the hub's NATS server
	Sent   int64  // the bytes sent on this connection
}

// continues reports whether l is the same connection as earlier.
func (l HubLink) continues(earlier HubLink) bool {
	return l.Server == earlier.Server && l.Sent >= earlier.Sent
}

// check records whether the node is away, or was since the last check. observe returns the node's present state. It is
// called under the lock, because two observations in the wrong order would look like a new connection to the hub.
func (a *absence) check(observe func() (now time.Time, inMinority bool, hub HubLink)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	now, inMinority, hub := observe()

	// The monotonic clock stops while a machine sleeps, so the wall clock is read too.
	elapsed := max(now.Sub(a.checked), now.Round(0).Sub(a.checked.Round(0)))
	isFirst := a.checked.IsZero()
	switch {
	case !isFirst && elapsed > a.interval+maxCheckDelay:
		a.why, a.at = awayFrozen, now
	case !isFirst && !hub.continues(a.hub):
		a.why, a.at = awayFromHub, now
	case inMinority:
		a.why, a.at = awayInMinority, now
	}

	a.checked = now
	a.hub = hub
}

// record notes trouble that the NATS library has reported.
func (a *absence) record(why string, now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.why, a.at = why, now
}

// explain returns how the node was away in the [awayWindow] before it noticed a loss, or since. It returns "" if the
// node was not.
func (a *absence) explain(noticed time.Time) string {
	a.mu.Lock()
	defer a.mu.Unlock()
	if noticed.Sub(a.at) > awayWindow {
		return ""
	}
	return a.why
}
