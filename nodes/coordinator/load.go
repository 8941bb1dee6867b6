package coordinator

import (
	"sync/atomic"
	"time"
)

// busyFrom is the default of [ProposerOptions.BusyFrom].
const busyFrom = 8

// load tracks whether a proposer has so many requests in flight that processor time matters more than latency.
type load struct {
	left atomic.Int32 // requests until it is no longer busy
}

// add counts a new request. Calls must not overlap.
func (l *load) add(manyInFlight bool) {
	const linger = 4 * busyFrom // requests come in bursts, and the first ones of each find few others
	if manyInFlight {
		l.left.Store(linger)
	} else if l.isBusy() {
		l.left.Add(-1)
	}
}

func (l *load) isBusy() bool { return l.left.Load() > 0 }

// average is a moving average of durations. It is safe for concurrent use, but may then lose a sample.
type average struct{ nanos atomic.Int64 }

func (a *average) add(d time.Duration) {
	if old := a.get(); old != 0 {
		d = old + (d-old)/16
	}
	a.nanos.Store(int64(d))
}

func (a *average) get() time.Duration { return time.Duration(a.nanos.Load()) }

// keepsUpWith reports whether the node's disk is fast, and the node accepts nearly as soon as other does. Waiting for
// it then costs a busy proposer less than a prepare.
func (n *node) keepsUpWith(other *node) bool {
	const maxDiskTime = 5 * time.Millisecond
	return n.acceptTime.get() <= n.link().RoundTrip()+maxDiskTime && n.isNearlyAsFastAs(other)
}

// isNearlyAsFastAs reports false until the node has answered an accept, which a slow one does last.
func (n *node) isNearlyAsFastAs(other *node) bool {
	took := n.acceptTime.get()
	return took > 0 && took <= other.acceptTime.get()*3/2
}
