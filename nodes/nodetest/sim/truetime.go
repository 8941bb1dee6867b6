package sim

import (
	"io"
	"time"

	"dht/nodes/history"
	"dht/nodes/history/timeline"
)

// A node dates its history by the expiry clock, which can be far from the true time after wall clocks were wrong. It
// therefore logs readings of its clocks, from which package timeline translates those dates to wall time. This file
// checks past states as past.go does, but through that translation. A mark is an entry of the journal that records the
// time at which the journal had reached that point; see journal.go.

// wallTolerance is how many milliseconds history may differ from the true time: what package timeline ignores, and the
// skew of the wall clocks.
const wallTolerance = 1500 + int64(maxSkew/time.Millisecond)

// RunPastTrueTime is like [RunPast], but judges the past states by the true time. Machines boot without a clock, or
// their clocks are ahead for a while. In the end all clocks are right.
func RunPastTrueTime(seed uint64, trace io.Writer) Result {
	s := newPast(seed, trace)
	s.byTrueTime = true
	p := &s.params
	// Spread the requests over the whole period of faults, and turn off the random jumps of the clocks.
	p.think = faultPeriod / time.Duration(p.requests)
	p.steps = 0
	p.faultEvery = pick(s, 0, p.faultEvery)
	s.after(5*time.Second+s.upTo(10*time.Second), pick(s, s.bootWithoutClock, s.runAhead))
	s.simulate()
	return s.checkPast()
}

// bootWithoutClock cuts the power of all machines. Some start with a clock that is behind, until NTP corrects it.
func (s *Simulation) bootWithoutClock() {
	for _, m := range s.machines {
		if m.process != nil {
			m.crash()
		}
		s.after(s.upTo(3*time.Second), m.start)
	}
	s.setSomeClocks(-pick(s, 30*time.Minute, 90*day, 56*year))
}

// runAhead sets some clocks ahead for a while. If enough clocks are ahead, the expiry clock follows them and stays
// ahead.
func (s *Simulation) runAhead() { s.setSomeClocks(pick(s, 5*time.Minute, 2*time.Hour, 90*day)) }

// setSomeClocks sets the wall clocks of some or all machines wrong, and corrects each of them later.
func (s *Simulation) setSomeClocks(off time.Duration) {
	n := len(s.machines)
	lasts := 3*time.Second + s.upTo(20*time.Second)
	for _, i := range s.Perm(n)[:pick(s, n, 1+s.IntN(n))] {
		clock := s.machines[i].sysClock
		clock.setOff(off)
		s.after(lasts+s.upTo(2*time.Second), func() { clock.setOff(0) })
	}
}

// LastMark implements [timeline.Log].
func (s *store) LastMark() int64 {
	if marks := s.journal.marks; len(marks) > 0 {
		return marks[len(marks)-1].Time
	}
	return 0
}

// NoteClock implements [timeline.Log].
func (s *store) NoteClock(r history.ClockReading) {
	m := s.process.machine
	if !m.byTrueTime {
		return
	}
	m.log(m.name, "reads its clocks: %+v", r)

	s.readings = append(s.readings, r)
	// Shift is the sum of all jumps of the wall clocks. After a jump, write a mark at once and make it durable.
	if r.Shift != s.shift && s.mark() {
		s.journal.synced = len(s.journal.marks)
	}
	s.shift = r.Shift
}

// queryByWallTime answers a scan as a client sees it.
func (m *machine) queryByWallTime(q history.Query) (history.Page, error) {
	var now int64
	var readings []history.ClockReading
	for _, mark := range m.disk.journal.marks {
		readings = append(readings, mark.readings...)
		now = mark.Time
	}
	t := timeline.New(readings, now)
	page, err := m.disk.journal.query(t.Query(q))
	t.Translate(&page)
	return page, err
}
