package coordinator

import (
	"slices"
	"time"

	"dht/events"
)

// blocker is the intent that the requests of a register have met last.
type blocker struct {
	version events.Version
	since   time.Time
	paused  bool // only raw requests are run: they are the ones that end an intent
}

const (
	// pollBlocked is how often blocked requests look whether another coordinator has ended the intent.
	pollBlocked = 50 * time.Millisecond
	// resolveAfter is how long a transaction may block others. The rest of their two seconds is for resolving it.
	resolveAfter = time.Second
)

// requeue puts the requests of a run that has met an intent back in front, so that they keep their order. Those whose
// time is over stay in the run, and are answered busy. mu must be held.
func (g *register) requeue(r *proposal) {
	if !r.current.record.IsIntent() {
		g.blocker.paused = false
		return
	}
	if !r.succeeded || r.requests[0].r.Raw {
		return
	}
	now := g.proposer.Node.Clock.Now()
	var overdue, blocked []*request
	for _, q := range r.requests {
		if q.deadline.Sub(now) < 2*pollBlocked {
			overdue = append(overdue, q)
		} else {
			blocked = append(blocked, q)
		}
	}
	r.requests, g.waiting = overdue, slices.Concat(blocked, g.waiting)
	g.pause(r.current.record.Writing(), now)
}

// pause lets requests wait for the intent of version v, and resolves it if it stays. mu must be held.
func (g *register) pause(v events.Version, now time.Time) {
	b := &g.blocker
	if b.paused = true; b.version != v {
		b.version, b.since = v, now
	}
	if now.Sub(b.since) >= resolveAfter {
		b.since = now
		g.proposer.After(0, func() { g.proposer.Resolve(g.key) })
	}
	g.proposer.After(pollBlocked, func() {
		g.mu.Lock()
		b.paused = false
		g.unlockAndRun()
	})
}

// nextRawProposal begins the first raw request that waits, if there is one. It is folded with no other: watchers hear only of
// the last write of a run, and nothing of an intent.
func (g *register) nextRawProposal() *proposal {
	i := slices.IndexFunc(g.waiting, func(q *request) bool { return q.r.Raw })
	if i < 0 {
		return nil
	}
	q := g.waiting[i]
	g.waiting = slices.Delete(g.waiting, i, i+1)
	return newProposal(g, []*request{q})
}
