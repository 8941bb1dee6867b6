package coordinator

import (
	"bytes"
	"errors"
	"sync"
	"sync/atomic"

	"dht/events/link"
	"dht/nodes/peers"
)

// slowRound repeats a quorum get at the owners that its first round has passed over as slow, with the full timeout.
//
// It ends as soon as a quorum agrees. If a quorum differs, one more answer may save the rounds of a coordinator. But
// the other owners may be dead, so it waits only briefly for them. It has its own state, so that their late answers
// cannot count in a later round.
type slowRound struct {
	get *pending

	// The get continues when the round has been sent and is over. Either can happen first, and sending reads fields
	// that a later round changes.
	stepsLeft atomic.Int32

	mu      sync.Mutex // guards what follows, and get.answers until the round is over
	missing int
	isOver  bool
}

// askSlowOwners continues a quorum get whose first round has had too few answers.
func (p *pending) askSlowOwners() {
	p.awaitsSlow = true

	var slow []int // indexes of p.answers
	for i := range p.answers {
		if errors.Is(p.answers[i].err, peers.ErrUnresponsive) {
			slow = append(slow, i)
		}
	}
	if len(slow) == 0 {
		p.useAnswers()
		return
	}

	p.request.Key = bytes.Clone(p.request.Key) // the get may reply while a message still uses its key
	r := &slowRound{get: p, missing: len(slow)}
	r.stepsLeft.Store(2)
	for _, i := range slow {
		p.send(p.answers[i].node, p.op, &p.request, func(s nodeAnswer) {
			if r.replaceAnswer(i, s) {
				r.finishStep()
			}
		})
	}
	r.finishStep()
}

// replaceAnswer makes s the get's answer i, and reports whether that completes the round.
func (r *slowRound) replaceAnswer(i int, s nodeAnswer) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isOver {
		return false
	}

	r.get.answers[i] = s
	r.missing--
	r.isOver = r.missing == 0 || r.get.agreed() != nil
	if !r.isOver && !r.get.lacksQuorum() {
		r.get.coord.Proposer.After(link.MinHedgeDelay, r.stopWaiting)
	}
	return r.isOver
}

// stopWaiting ends the round without the missing answers.
func (r *slowRound) stopWaiting() {
	r.mu.Lock()
	wasOver := r.isOver
	r.isOver = true
	r.mu.Unlock()

	if !wasOver {
		r.finishStep()
	}
}

// finishStep continues the get after the last step; see stepsLeft.
func (r *slowRound) finishStep() {
	if r.stepsLeft.Add(-1) > 0 {
		return
	}

	// With a quorum, further rounds can pass over slow owners again.
	r.get.awaitsSlow = r.get.lacksQuorum()
	r.get.useAnswers()
}
