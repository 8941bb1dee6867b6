// Package bench puts a store under load and measures the latency of its requests.
//
// It schedules and counts the requests, and has drivers for a dht cluster and for the stores that it is compared with.
// It prints nothing and starts no process. Results are in docs/performance.md.
package bench

import (
	"context"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// Load is how many requests there are, and when each begins.
type Load struct {
	Callers  int           // that ask at the same time
	Count    int           // requests in all; 0: as many as Duration leaves time for
	Duration time.Duration // none begins later; 0: Count alone ends it
	Rate     float64       // so many are due each second; 0: a caller asks again as soon as he has his answer
}

// Measured is what became of a load.
type Measured struct {
	Took    *hdrhistogram.Histogram // nanoseconds, of each request that succeeded
	Elapsed time.Duration           // until the last one had its answer
	Failed  int
	First   error // why the first did that failed
}

// PerSecond is how many requests succeeded in a second.
func (m Measured) PerSecond() float64 {
	if m.Elapsed <= 0 {
		return 0
	}
	return float64(m.Took.TotalCount()) / m.Elapsed.Seconds()
}

// At is how long the given share of the requests took at most, in percent.
func (m Measured) At(percent float64) time.Duration {
	return time.Duration(m.Took.ValueAtPercentile(percent))
}

const (
	longest = time.Hour // that a histogram can tell from what is longer still
	digits  = 3         // of each latency are kept
	// lateness is what a timer has in a process that is idle: that is nothing a store could do about.
	lateness = time.Millisecond
	lookEach = 100 * time.Millisecond
)

// Run has the callers do things, each with a number of its own, until the load is over or ctx ends. Meanwhile
// it calls look now and then with how many are done; look may be nil. What was under way when ctx ended is not
// counted.
func (l Load) Run(ctx context.Context, do func(ctx context.Context, i int) error, look func(done int)) Measured {
	r := run{Load: l, start: time.Now(), measured: Measured{Took: hdrhistogram.New(1, int64(longest), digits)}}
	var callers, looking sync.WaitGroup
	over := make(chan struct{})
	if look != nil {
		looking.Go(func() { r.watch(over, look) })
	}
	for range l.Callers {
		callers.Go(func() {
			for {
				i, begun, more := r.next(ctx)
				if !more {
					return
				}
				err := do(ctx, i)
				if ctx.Err() != nil {
					return
				}
				r.add(time.Since(begun), err)
			}
		})
	}
	callers.Wait()
	close(over)
	looking.Wait()
	r.measured.Elapsed = time.Since(r.start)
	return r.measured
}

// run is a load that is under way.
type run struct {
	Load
	start time.Time

	mu       sync.Mutex // guards what follows
	begun    int
	measured Measured
}

// next waits until another request is due, and returns its number and the time from which it is counted: a
// request that was due while all callers were still waiting for others has waited, too.
func (r *run) next(ctx context.Context) (i int, begun time.Time, more bool) {
	r.mu.Lock()
	i = r.begun
	r.begun++
	r.mu.Unlock()
	now := time.Now()
	if ctx.Err() != nil || r.Count > 0 && i >= r.Count || r.Duration > 0 && now.Sub(r.start) >= r.Duration {
		return i, now, false
	}
	if r.Rate <= 0 {
		return i, now, true
	}
	after := time.Duration(float64(i) / r.Rate * float64(time.Second))
	due := r.start.Add(after)
	if r.Duration > 0 && after >= r.Duration {
		return i, due, false
	}
	if due.After(now) {
		select {
		case <-time.After(due.Sub(now)):
		case <-ctx.Done():
			return i, due, false
		}
		if now = time.Now(); now.Sub(due) < lateness {
			due = now
		}
	}
	return i, due, true
}

func (r *run) add(took time.Duration, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil {
		if r.measured.Failed++; r.measured.First == nil {
			r.measured.First = err
		}
		return
	}
	_ = r.measured.Took.RecordValue(int64(min(took, longest))) // fails beyond its range only
}

func (r *run) watch(over <-chan struct{}, look func(done int)) {
	tick := time.NewTicker(lookEach)
	defer tick.Stop()
	for {
		select {
		case <-over:
			return
		case <-tick.C:
			r.mu.Lock()
			done := int(r.measured.Took.TotalCount()) + r.measured.Failed
			r.mu.Unlock()
			look(done)
		}
	}
}
