package sim

import (
	"io"
	"time"
)

// RunSleep is like [Run], but machines sleep, are paused and restart quickly, while many values expire. Keys have one
// copy or three. Messages are not lost, so that the expiry clocks must agree closely.
func RunSleep(seed uint64, trace io.Writer) Result {
	s := newRun(seed, trace)

	p := &s.params
	p.copies = 3
	if s.chance(0.5) {
		s.oneCopy(p)
	}
	p.changes = pick(s, 0, 0, 1)
	p.within = faultPeriod

	// The faults of [Simulation.interrupt] replace the random crashes and the lost messages. In some runs the wall
	// clocks are also slightly off (skew), or jump (steps).
	p.loss = 0
	p.duplicate = 0
	p.late = 0
	p.faultEvery = 0
	p.absence = 0
	p.fresh = false
	p.delay = min(p.delay, 2*time.Millisecond)
	p.sync = min(p.sync, time.Millisecond)
	p.skew = s.chance(0.2)
	p.steps = pick(s, 0, 0, 20*time.Second)

	p.requests = 60
	p.think = faultPeriod / 60
	p.expiring = 20  // values with a TTL
	p.viaEntry = 0.5 // half of the requests go to one node, as over TCP

	s.after(time.Second, s.interrupt)
	return s.simulate()
}

// interrupt suspends or restarts a machine, and reschedules itself.
func (s *Simulation) interrupt() {
	const longestSleep = 20 * time.Second
	if s.now >= faultPeriod {
		return
	}
	s.after(s.about(3*time.Second), s.interrupt)

	m := s.machines[s.IntN(len(s.machines))]
	// Skip a machine that is down, starting or suspended. Skip any machine until pausedTo, because a machine that was
	// paused may not have noticed its pause before then.
	if !m.isServing() || s.now < s.pausedTo {
		return
	}

	switch d := min(s.upTo(longestSleep), faultPeriod-s.now); {
	case s.chance(0.4):
		m.sleep(d)
	case s.chance(0.3) && s.isHealthy():
		m.pause(d)
	default:
		m.crash()
		s.after(s.upTo(200*time.Millisecond), m.start)
		s.healthyFrom = max(s.healthyFrom, s.now+recoveryTime)
	}
}

// suspend stops the machine for d. Its timers do not run meanwhile, and messages wait for it.
func (m *machine) suspend(d time.Duration) {
	m.suspended = m.now
	m.wakes = m.now + d
	m.process.asleepUntil = m.now + d
	m.healthyFrom = max(m.healthyFrom, m.wakes+recoveryTime)
}

// sleep suspends a machine whose hardware clock keeps running. If that clock is changed meanwhile, as by another system
// on the same machine, the node overestimates the sleep and its expiry clock is ahead of all others.
func (m *machine) sleep(d time.Duration) {
	m.log(m.name, "sleeps for %v", d)
	m.suspend(d)
	m.sysClock.slept += d
	if m.params.steps > 0 && m.chance(0.3) {
		m.oversleep(m.upTo(time.Minute))
	}
}

// oversleep sets the wall clock ahead in a way that the node counts as sleep. The expiry clock is then wrong, so
// oversleep sets m.misled, which turns off the checks of when values expire.
func (m *machine) oversleep(excess time.Duration) {
	m.sysClock.overslept += excess
	m.sysClock.setOff(m.sysClock.off + excess)
	m.misled = true
	m.distortCutoffs()
}

// pause stops a virtual machine with all its clocks. Its wall clock is corrected later. The node can notice the pause
// only from the other nodes' heartbeats.
func (m *machine) pause(d time.Duration) {
	m.log(m.name, "is paused for %v", d)
	m.suspend(d)
	m.distortCutoffs()
	m.sysClock.paused += d
	m.sysClock.setOff(m.sysClock.off - d)
	m.after(d+m.upTo(10*time.Second), func() { m.sysClock.setOff(0) })
	// The node gets a heartbeat from each of the others within a second.
	m.pausedTo = m.wakes + 1100*time.Millisecond
}
