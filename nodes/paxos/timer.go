package paxos

import (
	"sync"
	"time"
)

// stepTimer schedules a proposal's one timed step, such as a resend. Each phase replaces the step, but keeps the
// timer if it can. So the timer may fire before the step is due, and is then started again.
type stepTimer struct {
	step    func(*proposal)
	stepAt  time.Time
	firesAt time.Time
	id      int         // of the current timer, so that a replaced one does nothing
	stop    func() bool // nil if no timer runs or is about to start
}

// after makes then the proposal's next timed step, to be called after d. If the deadline comes first, the proposal
// fails instead. A running timer is kept unless it would fire too late, so that most proposals start only one.
func (p *proposal) after(d time.Duration, then func(*proposal)) {
	now := p.node.Clock.Now()
	if left := p.deadline.Sub(now); d >= left {
		d = max(left, 0)
		then = (*proposal).timeOut
	}

	p.timer.step = then
	p.timer.stepAt = now.Add(d)
	switch {
	case p.timer.stop == nil && d >= minResendDelay:
		// Leave the timer to startTimers. Until then a dummy stop function marks it as running.
		p.timer.firesAt = p.timer.stepAt
		p.timer.stop = func() bool { return true }
		p.proposer.startTimerLater(p)
	case p.timer.stop == nil || p.timer.stepAt.Before(p.timer.firesAt):
		p.startTimer(d)
	}
}

// untimed holds the proposals whose next step is so far off that they have no timer of their own yet. Nearly all of
// them finish before that step is due, so they share one timer, which calls startTimers.
type untimed struct {
	mu        sync.Mutex
	proposals []*proposal
}

// startTimerLater starts the timer of p soon, unless p is done by then. The step of p is at least minResendDelay away,
// so a wait of a fraction of that cannot make the step late.
func (pr *Proposer) startTimerLater(p *proposal) {
	pr.untimed.mu.Lock()
	defer pr.untimed.mu.Unlock()
	pr.untimed.proposals = append(pr.untimed.proposals, p)
	if len(pr.untimed.proposals) == 1 {
		pr.After(minResendDelay/8, pr.startTimers)
	}
}

// startTimers gives each untimed proposal that is still running its own timer.
func (pr *Proposer) startTimers() {
	pr.untimed.mu.Lock()
	proposals := pr.untimed.proposals
	pr.untimed.proposals = nil
	pr.untimed.mu.Unlock()

	for _, p := range proposals {
		p.register.mu.Lock()
		if !p.done {
			p.startTimer(p.timer.stepAt.Sub(pr.Node.Clock.Now()))
		}
		p.register.mu.Unlock()
	}
}

func (p *proposal) timeOut() { p.fail(p.timeoutError()) }

// startTimer replaces the timer with one that fires when the next step is due, after d.
func (p *proposal) startTimer(d time.Duration) {
	p.stopTimer()
	p.timer.id++
	id := p.timer.id
	reg := p.register
	p.timer.firesAt = p.timer.stepAt

	p.timer.stop = reg.proposer.After(d, func() {
		reg.mu.Lock()
		switch {
		case reg.running != p || p.timer.id != id || p.done:
			// The timer was replaced, or the proposal has ended.
		case p.timer.stepAt.After(p.timer.firesAt):
			// The step was postponed after the timer was started.
			p.startTimer(p.timer.stepAt.Sub(p.timer.firesAt))
		default:
			p.timer.stop = nil
			p.timer.step(p)
		}
		reg.unlockAndRun()
	})
}

func (p *proposal) stopTimer() {
	if p.timer.stop != nil {
		p.timer.stop()
	}
}
