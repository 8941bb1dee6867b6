package timeline

import (
	"math"
	"slices"

	"dht/nodes/history"
)

// run is a stretch of time whose length the node has measured itself, usually the life of one process. Knowing the true
// time of one moment in a run is therefore enough to date all of it.
//
// History is dated by the expiry clock, by which values expire. A reading (see [history.ClockReading]) relates it to
// the wall clocks of the cluster. Its Offset is the lead of the expiry clock, and its Shift is the sum of all jumps of
// the wall clocks so far. If the wall clocks were right while they had the shift s, then, in milliseconds:
//
//	wall time = expiry time - Offset
//	true time = wall time + s - Shift
//
// For example, a machine boots at 10:00 with a clock that shows 9:00, and is later set an hour forward. Its run has the
// shifts 0 and 1 h. If the second is right, a line that was written at 9:05 by the wall clock dates from 10:05.
//
// So each shift is a hypothesis. [New] tests them in four steps, each of which works on what the earlier ones have
// left. refuteAhead and refuteBehind refute the shifts that contradict other runs. doubtOverlaps and doubtOldest note
// the runs for which no shift may be right. The remaining shifts then bound the true time; see [run.span].
type run struct {
	periods []period
	current bool // it goes on until now

	// These are set if the run's true time may be earlier, or later, than any of its shifts says. That is so if it
	// overlaps another run; see also [doubtOldest].
	mayBeEarlier, mayBeLater bool
}

// period is the time from one reading to the next.
type period struct {
	history.ClockReading
	end     int64 // on the expiry clock
	refuted bool  // the wall clocks are known to have been wrong
}

// correction returns what must be added to the expiry clock during p to get the true time, if the wall clocks were
// right while they had the given shift. Subtracting Offset gives the wall time as it was during p. The difference of
// the shifts then applies the jumps in between.
func (p period) correction(shift int64) int64 { return shift - p.Shift - p.Offset }

func (r *run) last() period { return r.periods[len(r.periods)-1] }

// start and end return the true times at which the run began and ended, if the given shift is right.
func (r *run) start(shift int64) int64 { return r.periods[0].Time + r.periods[0].correction(shift) }

func (r *run) end(shift int64) int64 { return r.last().end + r.last().correction(shift) }

// runsOf groups readings into runs. The last reading is valid until now.
func runsOf(readings []history.ClockReading, now int64) (runs []*run) {
	var process []period
	for i, reading := range readings {
		p := period{ClockReading: reading, end: now}
		isLast := i == len(readings)-1
		if !isLast {
			// Skipped is how far the expiry clock has stepped forward, or how long the node was down, just before the
			// next reading. That time does not belong to the period.
			p.end = readings[i+1].Time - readings[i+1].Skipped
		}
		p.end = max(p.end, p.Time)
		process = append(process, p)
		cancelExcursion(process)

		if isLast || readings[i+1].Run != reading.Run {
			runs = append(runs, splitAtPauses(process)...)
			process = nil
		}
	}

	runs[len(runs)-1].current = true
	return runs
}

// cancelExcursion checks whether, in the last period, the wall clocks have returned to a shift that they had earlier.
// If so, they were wrong in between, and it refutes the periods in between. It also gives the last period exactly
// the earlier shift, so that equal shifts can be compared with ==.
func cancelExcursion(periods []period) {
	last := &periods[len(periods)-1]
	for i := len(periods) - 2; i >= 0; i-- {
		if !periods[i].refuted && abs(periods[i].Shift-last.Shift) <= tolerance {
			last.Shift = periods[i].Shift
			for j := i + 1; j < len(periods)-1; j++ {
				periods[j].refuted = true
			}
			return
		}
	}
}

// splitAtPauses divides the periods of one process into runs. A jump forward may correct the clocks, or end a pause of
// the machine. Clocks are assumed to be right after trustedAfter of uptime, so from then on it counts as a pause. The
// node has not measured the pause, so a new run begins there.
func splitAtPauses(periods []period) (runs []*run) {
	r := new(run)
	shift := periods[0].Shift
	for _, p := range periods {
		if !p.refuted {
			if p.Shift > shift && p.Uptime >= trustedAfter {
				runs = append(runs, r)
				r = new(run)
			}
			shift = p.Shift
		}
		r.periods = append(r.periods, p)
	}
	return append(runs, r)
}

// shifts returns the shifts that are not refuted, from period i on.
func (r *run) shifts(i int) (shifts []int64) {
	for _, p := range r.periods[i:] {
		if !p.refuted {
			shifts = append(shifts, p.Shift)
		}
	}
	return shifts
}

// finalShift returns the last shift that is not refuted.
func (r *run) finalShift() (shift int64, ok bool) {
	shifts := r.shifts(0)
	if len(shifts) == 0 {
		return 0, false
	}
	return shifts[len(shifts)-1], true
}

// trusted reports whether the last shift counts as right: it is the present one, which the user can check, or it has
// lasted for trustedAfter, which is a day.
func (r *run) trusted() bool {
	last := r.last()
	first := slices.IndexFunc(r.periods, func(p period) bool { return p.Shift == last.Shift })
	uptimeAtEnd := last.Uptime + (last.end - last.Time)
	lasted := uptimeAtEnd - r.periods[first].Uptime
	return r.current || (!last.refuted && lasted >= trustedAfter)
}

// refuteAhead refutes each shift of an earlier run that would make that run end after the current run began.
func refuteAhead(runs []*run) {
	current := runs[len(runs)-1]
	began := current.start(current.last().Shift)
	for _, r := range runs[:len(runs)-1] {
		for i, p := range r.periods {
			if r.end(p.Shift) > began+tolerance {
				r.periods[i].refuted = true
			}
		}
	}
}

// refuteBehind refutes the periods that seem to begin before an earlier run had ended, if the clocks were set forward
// afterwards. That happens when a machine boots without a clock, and learns the time later.
func refuteBehind(runs []*run) {
	ended := int64(math.MinInt64)
	for _, r := range runs {
		final, ok := r.finalShift()
		if !ok {
			continue
		}
		for i, p := range r.periods {
			// p.Time-p.Offset is the wall time that the clocks showed when p began.
			if p.Shift < final && p.Time-p.Offset+tolerance < ended {
				r.periods[i].refuted = true
			}
		}
		ended = max(ended, r.end(final))
	}
}

// doubtOverlaps marks runs that still overlap. If exactly one of two such runs is trusted, only the other is marked.
// Otherwise either may be wrong, and both are marked.
func doubtOverlaps(runs []*run) {
	ends := map[*run]int64{} // of the runs so far, each by its final shift
	for _, r := range runs {
		final, ok := r.finalShift()
		if !ok || r.current {
			continue
		}

		for earlier, end := range ends {
			switch {
			case end <= r.start(final)+tolerance: // no overlap
			case earlier.trusted() == r.trusted():
				earlier.mayBeEarlier = true
				r.mayBeLater = true
			case r.trusted():
				earlier.mayBeEarlier = true
			default:
				r.mayBeLater = true
			}
		}
		ends[r] = r.end(final)
	}
}

// doubtOldest marks the oldest runs if their wall clocks may have been behind all along. These runs have no earlier run
// to overlap with, so the only sign is their Offset: the expiry clock was further ahead of the wall clocks than it is
// now. The search ends at the first run without that sign, or with trusted clocks.
//
// For example, a machine boots with a wall clock that is an hour behind. The expiry clock never goes back, so the run
// has an Offset of an hour, while a run with the right time has none.
func doubtOldest(runs []*run) {
	expected := max(0, runs[len(runs)-1].last().Offset)
	for _, r := range runs {
		if r.trusted() || r.last().Offset <= expected+tolerance {
			return
		}
		r.mayBeLater = true
	}
}

// span returns period i with the lowest and the highest correction that may lead to its true time. Both are unbounded
// if all shifts are refuted.
func (r *run) span(i int) span {
	p := r.periods[i]
	s := span{from: p.Time, to: p.end, low: -unbounded, high: unbounded}
	if len(r.shifts(0)) == 0 {
		return s
	}

	if !r.mayBeEarlier {
		s.low = p.correction(slices.Min(r.plausibleShifts(i)))
	}
	if !r.mayBeLater {
		s.high = p.correction(r.highestShift(i))
	}
	return s
}

// plausibleShifts returns the shifts from period i on, or those of the whole run if all of these are refuted.
//
// A jump forward is a correction or the end of a pause. Take the shifts 0 and then 1 h. The period before the jump is
// right as it is if the machine was paused, and an hour later if not. The period after the jump is right in both
// cases, so the earlier shift does not apply to it.
func (r *run) plausibleShifts(i int) []int64 {
	if later := r.shifts(i); len(later) > 0 {
		return later
	}
	return r.shifts(0)
}

// highestShift returns the highest shift that may be right for period i. Unless the run is trusted, any may be.
//
// In a trusted run the last shift is right, so a jump back is normally a correction. But it may only take back time
// that the machine has wrongly counted as sleep; Slept is the sum of all sleep so far. Take the shifts 0 and then -1
// h, with 10 min of sleep in between. For the first period, the right shift is then at most -1 h + 10 min.
func (r *run) highestShift(i int) int64 {
	if !r.trusted() {
		return slices.Max(r.shifts(0))
	}
	return min(slices.Max(r.plausibleShifts(i)), r.last().Shift+r.last().Slept-r.periods[i].Slept)
}
