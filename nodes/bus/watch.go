package bus

import (
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"dht/events"
)

// watch tracks whether an observer, a client that monitors requests, has asked for the node's answers with
// [events.OpWatch]. It limits the rate at which they are published.
type watch struct {
	on   atomic.Bool
	lost func(n int64) // receives the number of dropped answers, one tick after the first drop

	mu          sync.Mutex    // guards the fields below
	offTimer    *time.Timer   // clears on
	rate        int           // answers per second
	until       time.Time     // when the request for that rate expires
	tokens      *rate.Limiter // one token per answer
	missed      int64         // answers that were not published
	reportTimer *time.Timer   // reports missed; nil while that is zero
}

const (
	// maxWatchRate is the maximum number of answers published per second.
	maxWatchRate = 100_000
	// tick is the interval at which tokens are added. All nodes add them at the same times on their clocks. So the
	// answers to one request are usually published by all nodes or by none. The exception is a request that arrives
	// just as the tokens run out.
	tick           = 100 * time.Millisecond
	ticksPerSecond = int(time.Second / tick)
)

// startWatch publishes the node's answers for [events.WatchFor], at limit per second or at the default rate.
func (p *Publisher) startWatch(limit int) {
	perSecond := events.WatchRate
	if limit > 0 {
		perSecond = min(limit, maxWatchRate)
	}
	p.watch.enable(perSecond, events.WatchFor, p.clock.Now())
}

// enable turns the watch on for the given duration. With several observers, the highest rate applies.
func (w *watch) enable(perSecond int, duration time.Duration, now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	// A lower rate takes over only when the request for the higher one has expired.
	if perSecond >= w.rate || now.After(w.until) {
		if perSecond != w.rate {
			// Each tick adds its share of perSecond tokens, but at least one. The bucket holds one second's worth.
			w.tokens = rate.NewLimiter(rate.Every(tick)*rate.Limit(max(1, perSecond/ticksPerSecond)), perSecond)
		}
		w.rate = perSecond
		w.until = now.Add(duration)
	}

	w.on.Store(true)
	if w.offTimer == nil {
		w.offTimer = time.AfterFunc(duration, func() { w.on.Store(false) })
		return
	}
	w.offTimer.Reset(duration)
}

// admit returns how many of n answers may be published now. The burst is one second's worth, refilled at each tick.
func (w *watch) admit(n int, now time.Time) (admitted int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.tokens != nil {
		// The limiter counts tokens as a float. Without this margin, a count just below 1 would be cut to 0.
		const roundingError = 1e-9
		now = now.Truncate(tick)
		admitted = min(n, int(w.tokens.TokensAt(now)+roundingError))
		w.tokens.AllowN(now, admitted)
	}

	w.missed += int64(n - admitted)
	if admitted < n && w.reportTimer == nil {
		w.reportTimer = time.AfterFunc(tick, w.reportMissed)
	}
	return admitted
}

func (w *watch) reportMissed() {
	w.mu.Lock()
	n := w.missed
	w.missed = 0
	w.reportTimer = nil
	w.mu.Unlock()
	w.lost(n)
}

// stop turns the watch off and cancels its timers.
func (w *watch) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, t := range []*time.Timer{w.offTimer, w.reportTimer} {
		if t != nil {
			t.Stop()
		}
	}
	w.on.Store(false)
}
