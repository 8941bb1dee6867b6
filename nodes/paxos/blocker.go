package paxos

import (
	"cmp"
	"slices"
	"time"

	"dht/events"
	"dht/nodes/peers"
	"dht/nodes/replica"
)

// Only raw requests, those of transactions, write or remove an intent. Any other request that meets one returns to the
// queue of the key's [register], and the register pauses. It tries again after pollBlocked, or as soon as the intent is
// reported gone. An intent that stays too long is resolved.

// blocker is the intent that the requests of a register are waiting for.
type blocker struct {
	replica.Blocker
	resumed bool // the intent may be gone; set by resume, and cleared when a proposal begins
	paused  bool // only raw requests run, since only they can remove the intent
}

const (
	// pollBlocked is how often blocked requests check whether another coordinator has removed the intent.
	pollBlocked = replica.PollBlocked
	// resolveAfter is how long an intent may block requests on a fast network. It is then resolved: its transaction is
	// completed or aborted, which frees the key. It is half the timeout of the requests, and the other half is left for
	// resolving.
	resolveAfter = time.Second
	// hurryAfterLoss divides that wait just after a node was lost. The shortened wait still lasts many round trips.
	hurryAfterLoss = 5
)

// handleIntent pauses the register if the proposal p, which has ended, has met an intent, and ends the pause if not.
// The blocked requests return to the front of the queue, in order. The caller holds mu.
func (reg *register) handleIntent(p *proposal) {
	if !p.current.record.IsIntent() {
		reg.blocker.paused = false
		return
	}
	// A proposal that has failed answers with its error, and an intent does not block a raw request.
	if !p.succeeded || p.requests[0].Request.Raw {
		return
	}

	now := reg.proposer.Node.Clock.Now()
	reg.waiting = slices.Concat(p.takeBlocked(now), reg.waiting)
	reg.pause(p.current.record.Writing(), now)
}

// takeBlocked removes and returns the requests whose deadline leaves time to wait for one more poll, and then to be
// proposed again. The other requests stay in p, and are answered busy.
func (p *proposal) takeBlocked(now time.Time) (blocked []*Request) {
	var overdue []*Request
	var answers []events.Answer
	for i, q := range p.requests {
		if q.Deadline.Sub(now) < 2*pollBlocked {
			overdue = append(overdue, q)
			answers = append(answers, p.current.answers[i])
		} else {
			blocked = append(blocked, q)
		}
	}

	p.requests = overdue
	p.current.answers = answers
	return blocked
}

// pause makes the requests wait for the intent with version v, and resolves it if it stays too long. The caller holds
// mu.
func (reg *register) pause(v events.Version, now time.Time) {
	b := &reg.blocker
	// If the intent was replaced during the proposal, do not pause. resume has been called for that replacement
	// already, so no call would come to end the pause early.
	b.paused = !b.resumed

	if b.IsOverdue(v, now /* begun */, now, localProposer{reg.proposer}.Patience(now)) {
		// Resolve makes requests for this key, so it cannot be called while mu is held.
		reg.proposer.After(0, func() { reg.proposer.Resolve(reg.key) })
	}

	reg.proposer.After(pollBlocked, func() {
		reg.mu.Lock()
		b.paused = false
		reg.unlockAndRun()
	})
}

// Schedule implements [replica.Resolver].
func (h localProposer) Schedule(d time.Duration, f func()) { h.After(d, f) }

// Deadline implements [replica.Resolver].
func (h localProposer) Deadline(r *events.Request, begun time.Time) time.Time {
	timeout := cmp.Or(peers.TimeLeft(r), h.defaultTimeout(begun))
	return endOf(begun, timeout).Add(-pollBlocked) // the deadline is noticed only at a poll
}

// HasAnswered implements [replica.Resolver].
func (h localProposer) HasAnswered(node string, since time.Time) bool {
	return !h.Router.Node(node).LastAnswer().Before(since)
}

// Patience returns how long an intent may block requests before it is resolved.
func (h localProposer) Patience(now time.Time) time.Duration {
	patience := h.Node.Members().WriteTimeout(2*resolveAfter, now) / 2

	// An intent does not name the node that wrote it. If a node has just been lost, the intent may be left over from
	// that node, and is resolved sooner. Should it belong to a running transaction instead, the abort only causes a
	// retry.
	if h.Router.JustLost(now) {
		return patience / hurryAfterLoss
	}
	return patience
}

// resume wakes the requests that wait for an intent. It is called when another owner, which proposes as a guest in
// place of this node, may have replaced that intent.
func (reg *register) resume() {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	reg.blocker.resumed = true
	if !reg.blocker.paused {
		return
	}

	reg.blocker.paused = false
	reg.proposer.After(0, reg.run) // the caller is the store, which must not wait
}
