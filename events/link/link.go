package link

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dht/events/cutoff"
)

// MaxWait is the longest time that any request is awaited.
const MaxWait = time.Minute

// LongMessage is the size from which a message takes noticeable time on a slow link.
const LongMessage = 32 << 10

// MinHedgeDelay is the shortest time to wait for an answer before trying another peer as well; see
// [Estimate.HedgeDelay].
const MinHedgeDelay = 50 * time.Millisecond

const (
	// timeoutTrips is a timeout in round trips. It allows for a segment that TCP has to retransmit three times, with
	// backoff.
	timeoutTrips = 20
	// slowestRate is the lowest bandwidth that is allowed for, in bytes a second. The largest value then takes just
	// under MaxWait.
	slowestRate = 20 << 10
	// maxFirstSample caps the round trip that is estimated from a single exchange.
	maxFirstSample = time.Second
	// nearby is the difference in distance below which it does not matter which peer is used.
	nearby = 20 * time.Millisecond

	// The distance is the shortest round trip of the last few periods, so that one pause of the peer does not change
	// it. A period lasts at least periodTime, and begins with a sample.
	periods    = 5
	periodTime = 100 * time.Millisecond
)

// Estimate describes the link to one peer. The zero value is a link that has not been measured and counts as fast. It
// is safe for concurrent use, and reading takes no lock.
//
// It keeps two measures of the round trip. The smoothed one includes queueing, and determines timeouts and the hedge
// delay, after which a caller tries another peer as well. The distance is the shortest recent round trip, and tells
// near peers from far ones.
type Estimate struct {
	Clock cutoff.Remote // the peer's cutoff clock

	smoothed, variation atomic.Int64 // of the round trip in nanoseconds, as in RFC 6298
	distance            atomic.Int64 // the shortest round trip of the last periods
	steady              atomic.Int64 // the last distance on which those periods agreed
	inFlight            atomic.Int64 // bytes
	rate                atomic.Int64 // of the latest long message, in bytes a second; 0 if there was none
	syncMS              atomic.Int64 // as the peer reports it

	mu       sync.Mutex // guards what follows
	samples  int
	lastLate time.Time       // when the last answer arrived that exceeded the hedge delay
	shortest []time.Duration // round trip of each period, oldest first
	period   time.Time       // when the last period began
}

// Observe records an exchange that the peer answers at once.
//
// A pause of the peer delays many answers. Only one of them counts, and its delay is capped. Otherwise one pause would
// lengthen the timeouts, and callers would wait longer at the next. A link that stays slow is still learned within a
// few round trips.
func (e *Estimate) Observe(sent, answered time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()

	took := max(answered.Sub(sent), 0)
	e.updateDistance(took, sent, answered)

	// The exchange overlaps one that was late, so it may have met the same pause.
	if sent.Before(e.lastLate) {
		return
	}

	// Start from the first sample. That may have met a pause, so a faster second or third sample replaces it.
	e.samples++
	improvesEarly := e.samples <= 3 && took < e.RoundTrip()
	if e.samples == 1 || improvesEarly {
		if took > MinHedgeDelay {
			e.lastLate = answered
		}
		e.smoothed.Store(int64(min(took, maxFirstSample)))
		return
	}

	// A late answer counts as at most twice the hedge delay, so that one pause raises the estimate only a little.
	if delay := e.HedgeDelay(); took > delay {
		e.lastLate = answered
		took = min(took, 2*delay)
	}

	// These are the formulas of RFC 6298, section 2.
	smoothed := e.RoundTrip()
	variation := time.Duration(e.variation.Load())
	e.variation.Store(int64(variation + ((took-smoothed).Abs()-variation)/4))
	e.smoothed.Store(int64(smoothed + (took-smoothed)/8))
}

// updateDistance adds a sample to the current period, or begins the next. The caller holds mu.
func (e *Estimate) updateDistance(took time.Duration, sent, answered time.Time) {
	// The first case begins a new period, and drops the oldest if there are too many. Only an exchange that was sent
	// after the last period began can begin the next. So the answers that arrive together after one pause cannot fill
	// several periods. The second case is a new minimum for the current period.
	last := len(e.shortest) - 1
	switch {
	case last < 0, !sent.Before(e.period) && answered.Sub(e.period) >= periodTime:
		e.shortest = append(e.shortest[max(0, last+2-periods):], took)
		e.period = answered
	case took < e.shortest[last]:
		e.shortest[last] = took
	default:
		return
	}

	// A period agrees with the distance if its shortest round trip is at most an eighth longer. The steady distance
	// falls at once, but rises only if at least four of the five periods agree.
	distance := slices.Min(e.shortest)
	agree := 0
	for _, d := range e.shortest {
		if d <= distance+distance/8 {
			agree++
		}
	}

	e.distance.Store(int64(distance))
	if agree >= periods-1 || distance < e.SteadyDistance() {
		e.steady.Store(int64(distance))
	}
}

// RoundTrip returns the smoothed round-trip time, which includes queueing.
func (e *Estimate) RoundTrip() time.Duration { return time.Duration(e.smoothed.Load()) }

// Distance returns the shortest recent round trip. Unlike RoundTrip it hardly depends on load, so it tells near peers
// from far ones; see [IsFar].
func (e *Estimate) Distance() time.Duration { return time.Duration(e.distance.Load()) }

// SteadyDistance is like Distance, but grows only when the recent round trips are nearly equal. They are nearly equal
// on a long path, but not to an overloaded machine. Use it for decisions on which the nodes should agree.
func (e *Estimate) SteadyDistance() time.Duration { return time.Duration(e.steady.Load()) }

// AddInFlight counts the bytes of a message when it is sent, and subtracts them when it is answered or abandoned.
func (e *Estimate) AddInFlight(bytes int) { e.inFlight.Add(int64(bytes)) }

// InFlight returns the bytes that were sent and are not answered yet.
func (e *Estimate) InFlight() int { return int(e.inFlight.Load()) }

// HedgeDelay returns how long to wait for an immediate answer before trying another peer as well.
func (e *Estimate) HedgeDelay() time.Duration {
	return max(MinHedgeDelay, 2*e.RoundTrip()+4*time.Duration(e.variation.Load()))
}

// Timeout returns how long the peer may stay silent before a request counts as lost. It is base on a fast link.
func (e *Estimate) Timeout(base time.Duration) time.Duration {
	return max(base, min(timeoutTrips*e.RoundTrip()+4*time.Duration(e.variation.Load()), MaxWait))
}

// ObserveTransfer records how long it took until a long message was answered.
func (e *Estimate) ObserveTransfer(bytes int, took time.Duration) {
	e.rate.Store(int64(float64(bytes) / max(took, time.Millisecond).Seconds()))
}

// Validity returns the time from now until the cutoff of a write: the timeout, time for its bytes and those in flight,
// and twice the time that earlier attempts have waited in vain. A short validity may cost a resend, and a long one
// delays the report of a timeout.
func (e *Estimate) Validity(timeout time.Duration, bytes int, waited time.Duration) time.Duration {
	// Allow for a link that is up to slowdown times slower than measured, but no slower than TransferTime assumes.
	const slowdown = 8
	bytes += e.InFlight()
	transfer := TransferTime(bytes)
	if rate := e.rate.Load(); rate > 0 {
		transfer = min(transfer, time.Duration(bytes)*time.Second/time.Duration(rate)*slowdown)
	}
	return min(timeout+transfer+2*waited, MaxWait)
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
