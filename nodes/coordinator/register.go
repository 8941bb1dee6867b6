package coordinator

import (
	"math/rand/v2"
	"sync"
	"time"

	"dht/events"
)

func (o ProposerOptions) withDefaults() ProposerOptions {
	if o.Timeout <= 0 {
		o.Timeout = writeTimeout
	}
	if o.After == nil {
		o.After = func(d time.Duration, f func()) func() bool { return time.AfterFunc(d, f).Stop }
	}
	if o.Missed == nil {
		o.Missed = func([]byte) {}
	}
	if o.Random == nil {
		o.Random = rand.Int64N
	}
	return o
}

// request is one request that waits for its round, or takes part in it.
type request struct {
	op       events.Op
	r        events.Request
	deadline time.Time
	reply    func(events.Answer)
}

func (q *request) reads() bool {
	return q.op == events.OpGet || q.r.Update == events.UpdateRead || q.r.Update == events.UpdateRename
}

// register is one key that this node coordinates.
type register struct {
	proposer *Proposer
	key      []byte

	users int  // requests; guarded by rounds.mu
	idle  bool // among the idle ones; guarded by rounds.mu

	mu       sync.Mutex // guards what follows, and the run
	waiting  []*request
	current  *proposal // nil: nothing is under way
	prepared preparedBallot
	blocker  blocker
	origin   origin
}

// preparedBallot is what lets the next write of a key do without a round of promises: the owners
// have given theirs with the last one.
type preparedBallot struct {
	ballot     events.Version // that was promised; zero: none
	since      time.Time      // on the expiry clock, which counts sleep
	record     events.Record  // that stands
	omitsValue bool           // its value is too long to be kept
	mapID      events.MapID
}

// isFresh reports whether the stamp still says when a record is written that gets it now.
func (l *preparedBallot) isFresh(now time.Time) bool { return now.Sub(l.since) < preparedFor }

const (
	maxCombined      = 256
	preparedFor      = 3 * time.Second
	maxPreparedValue = 1 << 10 // bytes of a value that is kept for the next write
)

// add lets a request take part in the next write.
func (g *register) add(q *request) {
	g.mu.Lock()
	g.waiting = append(g.waiting, q)
	g.unlockAndRun()
}

// unlockAndRun releases mu, and then does what was decided under it: it replies, and asks.
func (g *register) unlockAndRun() {
	ended := g.current
	if ended != nil && !ended.done {
		ended = nil
	}
	if ended != nil {
		g.current = nil
		g.requeue(ended)
	}
	if g.current == nil && len(g.waiting) > 0 {
		g.current = g.nextProposal()
	}
	last, ask := ended.takeUnsent(), g.current.takeUnsent()
	failed := g.current != nil && g.current.done // as it began
	g.mu.Unlock()
	if ended != nil {
		g.proposer.release(g, ended.requests)
		for i, q := range ended.requests {
			q.reply(ended.current.answers[i])
		}
	}
	last.send()
	ask.send()
	if failed {
		g.mu.Lock()
		g.unlockAndRun()
	}
}

// nextProposal folds what waits into one write, as far as it is of one level.
func (g *register) nextProposal() *proposal {
	if g.blocker.paused || g.waiting[0].r.Raw {
		return g.nextRawProposal()
	}
	n := 1
	for n < min(len(g.waiting), maxCombined) && !g.waiting[n].r.Raw && g.waiting[n].r.Level == g.waiting[0].r.Level {
		n++
	}
	requests := g.waiting[:n:n]
	if g.waiting = g.waiting[n:]; len(g.waiting) == 0 {
		g.waiting = nil
	}
	return newProposal(g, requests)
}
