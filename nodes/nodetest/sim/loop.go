package sim

import (
	"container/heap"
	"fmt"
	"io"
	"math/rand/v2"
	"time"
)

// loop is virtual time, and the only thing that runs: it takes what is to happen one
// after the other, and no time passes but between two of them.
type loop struct {
	*rand.Rand // everything that is left to chance
	seed       uint64
	now        time.Duration
	steps      int64 // how much has happened
	queue      queue
	trace      io.Writer // nil: none
}

// event is something that is to happen. Of those of one moment the one that was
// planned first comes first.
type event struct {
	at    time.Duration
	order int64
	do    func() // nil: it was stopped
}

func newLoop(seed uint64, trace io.Writer) *loop {
	return &loop{Rand: rand.New(rand.NewPCG(seed, 0)), seed: seed, trace: trace}
}

// after plans something; stop reports whether it had not happened yet.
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

// run lets time pass until a moment, or until there is nothing left to happen.
func (l *loop) run(until time.Duration) {
	for len(l.queue.events) > 0 && l.queue.events[0].at <= until {
		e := heap.Pop(&l.queue).(*event)
		if do := e.do; do != nil {
			e.do = nil
			l.now = e.at
			l.steps++
			do()
		}
	}
	l.now = until
}

// chance is true so often.
func (l *loop) chance(p float64) bool { return p > 0 && l.Float64() < p }

// about is a random time around d, seldom much longer.
func (l *loop) about(d time.Duration) time.Duration {
	return time.Duration(l.ExpFloat64() * float64(d))
}

// upTo is a random time below d.
func (l *loop) upTo(d time.Duration) time.Duration { return time.Duration(l.Int64N(int64(d))) }

// log writes a line of the trace.
func (l *loop) log(who, format string, args ...any) {
	if l.trace != nil {
		fmt.Fprintf(l.trace, "%9.3f ms  %-8s %s\n", float64(l.now.Microseconds())/1000, who, fmt.Sprintf(format, args...))
	}
}

// queue is a heap of events.
type queue struct {
	events  []*event
	planned int64
}

func (q *queue) Len() int { return len(q.events) }

func (q *queue) Less(i, j int) bool {
	a, b := q.events[i], q.events[j]
	return a.at < b.at || a.at == b.at && a.order < b.order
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
