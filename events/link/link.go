// Package link estimates the network path to one peer, and derives timeouts from the estimate.
//
// A process keeps one [Estimate] for each peer. Everything that waits for that peer uses it, so that no fixed time
// assumes a fast link. The package has no clock and no network: the caller reports each exchange with its times.
package link

import (
	"sync"
	"sync/atomic"
	"time"
)

// MaxWait is the longest time that any request is awaited.
const MaxWait = time.Minute

// LongMessage is the size from which a message takes noticeable time on a slow link.
const LongMessage = 32 << 10

const (
	minHedgeDelay = 50 * time.Millisecond
	// timeoutTrips allows for a segment that TCP has to retransmit three times, with backoff.
	timeoutTrips = 20
	// slowestRate is the lowest bandwidth that is allowed for, in bytes a second. The largest value then takes just
	// under MaxWait.
	slowestRate = 20 << 10
	// nearby is the difference in distance below which it does not matter which peer is used.
	nearby = 20 * time.Millisecond

	// A window of samples lasts for at least windowSamples and windowTime, so that a busy peer does not seem distant.
	windowSamples = 3
	windowTime    = 500 * time.Millisecond
)

// Estimate describes the link to one peer. The zero value is a link that has not been measured and counts as fast. It
// is safe for concurrent use, and reading takes no lock.
type Estimate struct {
	smoothed, variation atomic.Int64 // of the round trip in nanoseconds, as in RFC 6298
	distance            atomic.Int64 // the shortest round trip of the current and the previous window
	inFlight            atomic.Int64 // bytes

	mu       sync.Mutex // guards what follows
	measured bool
	lastLate time.Time // when the last answer arrived that exceeded the hedge delay
	window   window
}

// window is a series of consecutive samples.
type window struct {
	start    time.Time
	samples  int
	shortest time.Duration
}

// Observe records an exchange that the peer answers at once.
//
// A pause of the peer counts once and is capped, or everybody would wait longer at its next pause. A link that stays
// slow is learned within a few round trips.
func (e *Estimate) Observe(sent, answered time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	took := max(answered.Sub(sent), 0)
	e.updateDistance(took, answered)
	if !e.measured {
		e.measured = true
		e.smoothed.Store(int64(took))
		return
	}
	if sent.Before(e.lastLate) {
		return
	}
	if delay := e.HedgeDelay(); took > delay {
		e.lastLate, took = answered, min(took, 2*delay)
	}
	smoothed, variation := e.RoundTrip(), time.Duration(e.variation.Load())
	e.variation.Store(int64(variation + ((took-smoothed).Abs()-variation)/4))
	e.smoothed.Store(int64(smoothed + (took-smoothed)/8))
}

// updateDistance adds a sample to the current window. The caller holds mu.
func (e *Estimate) updateDistance(took time.Duration, now time.Time) {
	w := &e.window
	switch {
	case w.samples == 0:
		*w = window{start: now, shortest: took}
		e.distance.Store(int64(took))
	case w.samples >= windowSamples && now.Sub(w.start) >= windowTime:
		e.distance.Store(int64(w.shortest))
		*w = window{start: now, shortest: took}
	}
	w.samples++
	w.shortest = min(w.shortest, took)
	if took < e.Distance() {
		e.distance.Store(int64(took))
	}
}

// RoundTrip returns the smoothed round-trip time, which includes queueing.
func (e *Estimate) RoundTrip() time.Duration { return time.Duration(e.smoothed.Load()) }

// Distance returns the shortest recent round trip. Unlike RoundTrip it hardly depends on load, so it tells near peers
// from far ones; see [IsFar].
func (e *Estimate) Distance() time.Duration { return time.Duration(e.distance.Load()) }

// AddInFlight counts the bytes of a message when it is sent, and subtracts them when it is answered or abandoned.
func (e *Estimate) AddInFlight(bytes int) { e.inFlight.Add(int64(bytes)) }

// InFlight returns the bytes that were sent and are not answered yet.
func (e *Estimate) InFlight() int { return int(e.inFlight.Load()) }

// HedgeDelay returns how long to wait for an immediate answer before trying another peer as well.
func (e *Estimate) HedgeDelay() time.Duration {
	return max(minHedgeDelay, 2*e.RoundTrip()+4*time.Duration(e.variation.Load()))
}

// Timeout returns how long the peer may stay silent before a request counts as lost. It is base on a fast link.
func (e *Estimate) Timeout(base time.Duration) time.Duration {
	return max(base, min(timeoutTrips*e.RoundTrip()+4*time.Duration(e.variation.Load()), MaxWait))
}

// TransferTime returns the time to allow for sending so many bytes over a slow link. It is 0 below [LongMessage].
func TransferTime(bytes int) time.Duration {
	if bytes < LongMessage {
		return 0
	}
	return min(time.Duration(bytes/slowestRate+1)*time.Second, MaxWait)
}

// IsFar reports whether a peer at the given distance is clearly farther away than one at the reference distance.
func IsFar(distance, reference time.Duration) bool { return distance > 2*reference+nearby }
