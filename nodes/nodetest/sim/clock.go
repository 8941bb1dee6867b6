package sim

import (
	"time"
	"unsafe"

	"dht/events/cutoff"
)

// sysClock simulates the wall clock and the monotonic clock of a machine or client. Setting the wall clock does not
// affect the monotonic one.
type sysClock struct {
	*Simulation
	name  string           // of the machine or client
	early [2]time.Duration // the wall clock's skew at the start and at the end of the run
	off   time.Duration    // added to the skew while a fault has set the wall clock wrong
	turn  int              // how often the wall clock was set
	node  bool             // the clock belongs to a machine, and not to a client

	// The next three fields are totals over the run; see sleep.go.
	slept     time.Duration // the machine was suspended, and only its wall clock ran
	overslept time.Duration // the wall clock was set ahead in a way that the node mistakes for sleep
	paused    time.Duration // the virtual machine was stopped with all its clocks; the wall clock is corrected later

	wrong time.Duration // the simulated time at which the last wrong offset ended; 0 if none has
}

// maxSkew is the largest error of a wall clock that has not been set wrong.
const maxSkew = 200 * time.Millisecond

// startMS is the start of every run, in Unix milliseconds.
const startMS = 1_790_000_000_000

func (s *Simulation) newSysClock(name string, node bool) *sysClock {
	c := &sysClock{Simulation: s, name: name, node: node}
	if s.params.skew {
		c.early = [2]time.Duration{s.upTo(2*maxSkew) - maxSkew, s.upTo(2*maxSkew) - maxSkew}
	}
	return c
}

// time is the simulated [time.Now]. The wall clock's skew drifts from early[0] to early[1] during the fault period.
func (c *sysClock) time() time.Time {
	drift := time.Duration(float64(c.early[1]-c.early[0]) * min(1, c.now.Seconds()/faultPeriod.Seconds()))
	return reading(time.UnixMilli(startMS).Add(c.now+c.early[0]+drift+c.off), c.monotonic())
}

// sleep returns how long the machine believes that it has slept.
func (c *sysClock) sleep() time.Duration { return c.slept + c.overslept }

// newCutoffClock returns the cutoff clock of a process that starts now, by which it refuses late writes. Each process
// starts its clock at a value far from all others, so that a cutoff for one process is not valid for another.
func (c *sysClock) newCutoffClock() *cutoff.Clock {
	c.processes++
	return cutoff.NewSimulated(c.time, c.sleep, c.processes<<32)
}

// monotonic returns the time for which the machine has been running.
func (c *sysClock) monotonic() time.Duration { return c.now - c.slept - c.paused }

// setOff sets the wall clock's offset from the true time.
func (c *sysClock) setOff(off time.Duration) {
	if c.off != 0 {
		c.wrong = c.now
	}
	c.off = off
	c.turn++
	c.log(c.name, "its clock is set to %v", c.time().UTC())
	c.noteWrongClocks()
}

// trueTime returns the true time.
func (s *Simulation) trueTime() time.Time { return time.UnixMilli(startMS).Add(s.now) }

// reading returns a time with both a wall and a monotonic reading, like [time.Now]. It needs unsafe, because package
// time has no such constructor.
func reading(wall time.Time, monotonic time.Duration) (t time.Time) {
	// The struct mirrors the layout of time.Time, whose wall field counts seconds from 1885 if it has a monotonic
	// reading.
	const hasMonotonic, secondBits, from1885 = 1 << 63, 30, 2_682_288_000 // seconds until 1970
	inside := (*struct {
		wall uint64
		ext  int64
		loc  *time.Location
	})(unsafe.Pointer(&t))
	inside.wall = hasMonotonic | uint64(wall.Unix()+from1885)<<secondBits | uint64(wall.Nanosecond())
	inside.ext = int64(monotonic) + 1
	return t
}

const (
	day  = 24 * time.Hour
	year = 365*day + 6*time.Hour
)

// offsetClocks gives some wall clocks the same random offset, and corrects them later with probability pCorrected.
func (s *Simulation) offsetClocks(clocks []*sysClock, pCorrected float64, within time.Duration) {
	off := pick(s, time.Second, 3*time.Second, 30*time.Second, 2*time.Hour, 90*day, 73*year)
	if s.chance(0.5) {
		off = -min(off, startMS*time.Millisecond-time.Minute) // to 1970 at the earliest
	}

	correctAfter := s.upTo(within)
	isCorrected := s.chance(pCorrected)
	for _, c := range clocks {
		c.setOff(off)
		// The correction is skipped if the clock has been set again meanwhile.
		if turn := c.turn; isCorrected {
			s.after(correctAfter, func() {
				if turn == c.turn {
					c.setOff(0)
				}
			})
		}
	}
}

// jumpClocks sets some clocks wrong, and reschedules itself.
func (s *Simulation) jumpClocks() {
	// steps is the mean time between two jumps. It is 0 in a run without jumps.
	if s.params.steps == 0 {
		return
	}
	s.after(s.about(s.params.steps), s.jumpClocks)

	var clocks []*sysClock
	for _, m := range s.machines {
		if !s.params.clientJumpsOnly {
			clocks = append(clocks, m.sysClock)
		}
	}
	for _, c := range s.clients {
		clocks = append(clocks, c.sysClock)
	}

	// Choose one clock, some or all, and give them either the same offset or each its own.
	s.Shuffle(len(clocks), func(i, j int) { clocks[i], clocks[j] = clocks[j], clocks[i] })
	clocks = clocks[:pick(s, 1, 1+s.IntN(len(clocks)), len(clocks))]
	if s.chance(0.5) {
		s.offsetClocks(clocks, 2./3, 10*time.Second)
		return
	}
	for i := range clocks {
		s.offsetClocks(clocks[i:i+1], 2./3, 10*time.Second)
	}
}
