package sim

import (
	"container/heap"
	"fmt"
	"io"
	"math/rand/v2"
	"time"
)

// loop is the event loop that drives a simulation. It runs one event at a time, and virtual time advances only between
// events.
type loop struct {
	*rand.Rand // the source of all randomness
	seed       uint64
	now        time.Duration
	steps      int64 // events run so far; the logical time of the history
	queue      queue
	trace      io.Writer // may be nil
}

// event is a scheduled function. Events with the same time run in the order in which they were scheduled.
type event struct {
	at    time.Duration
	order int64
	do    func() // nil once run or stopped
}

func newLoop(seed uint64, trace io.Writer) *loop {
	return &loop{Rand: rand.New(rand.NewPCG(seed, 0)), seed: seed, trace: trace}
}

// after schedules do. The stop function cancels it, and reports whether it was still pending.
func (l *loop) after(d time.Duration, do func()) (stop func() bool) {
	l.queue.planned++
	e := &event{at: l.now + max(d, 0), order: l.queue.planned, do: do}
	heap.Push(&l.queue, e)
	return func() bool {
		stopped := e.do != nil
		e.do = nil
		return stopped
	}
}

// run executes all events up to the given time.
func (l *loop) run(until time.Duration) {
	for len(l.queue.events) > 0 && l.queue.events[0].at <= until {
		e := heap.Pop(&l.queue).(*event)
		// A stopped event stays in the heap, and is skipped here.
		if do := e.do; do != nil {
			e.do = nil
			l.now = e.at
			l.steps++
			do()
		}
	}
	l.now = until
}

// chance returns true with probability p.
func (l *loop) chance(p float64) bool { return p > 0 && l.Float64() < p }

// about returns an exponentially distributed duration with mean d.
func (l *loop) about(d time.Duration) time.Duration {
	return time.Duration(l.ExpFloat64() * float64(d))
}

// upTo returns a uniformly distributed duration below d.
func (l *loop) upTo(d time.Duration) time.Duration { return time.Duration(l.Int64N(int64(d))) }

// log writes a line of the trace.
func (l *loop) log(party, format string, args ...any) {
	if l.trace != nil {
		fmt.Fprintf(l.trace, "%9.3f ms  %-8s %s\n", float64(l.now.Microseconds())/1000, party,
			fmt.Sprintf(format, args...))
	}
}

// queue is a heap of events.
type queue struct {
	events  []*event
	planned int64
}

func (q *queue) Len() int { return len(q.events) }

func (q *queue) Less(i, j int) bool {
	a := q.events[i]
	b := q.events[j]
	if a.at != b.at {
		return a.at < b.at
	}
	return a.order < b.order
}

func (q *queue) Swap(i, j int) { q.events[i], q.events[j] = q.events[j], q.events[i] }

func (q *queue) Push(e any) { q.events = append(q.events, e.(*event)) }

func (q *queue) Pop() any {
	last := len(q.events) - 1
	e := q.events[last]
	q.events[last] = nil
	q.events = q.events[:last]
	return e
}
