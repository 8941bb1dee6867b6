package timeline

import (
	"slices"
	"time"

	"dht/nodes/history"
)

// This file records, on a node, how the clock that dates its history relates to the time on people's watches. It
// compares three clocks:
//
//   - The expiry clock dates history. It never goes back, but may step forward.
//   - Wall time is the median of the wall clocks of the cluster's nodes. It may jump either way when they are set.
//   - Elapsed time is this machine's monotonic clock, plus the time for which the machine has slept. It cannot be set,
//     so the other two are measured against it: whatever they advance beyond it is a step or a jump.
//
// The result is a series of [history.ClockReading]. For example, a machine boots with a wall clock that is an hour
// behind, and the clock is then corrected. In the next reading, Shift, the sum of all jumps, is an hour higher. If the
// expiry clock has also stepped by that hour, Skipped is an hour. Otherwise Offset, the expiry clock's lead over wall
// time, is an hour lower.

// Sample holds the clocks that a node sees at one moment.
type Sample struct {
	Now    time.Time     // the machine's wall clock, with its monotonic reading
	Slept  time.Duration // the total time of sleep that the monotonic reading has missed
	Expiry time.Time     // the expiry clock
	Peers  []Peer
	Nodes  int // in the cluster, including this one
}

// Peer is another node's wall clock, extrapolated from its last report.
type Peer struct {
	Wall  time.Time
	Delay time.Duration // by how much Wall may be too early, because the report took time to arrive
	Age   time.Duration // of the report, without this machine's sleep
}

// Log stores the readings of a [Tracker].
type Log interface {
	// LastMark returns the newest time that the node's history has recorded, on the expiry clock, or 0.
	LastMark() int64
	// NoteClock adds a reading. It must not block.
	NoteClock(history.ClockReading)
}

// Tracker takes a reading when its process starts, and then whenever wall time jumps, or moves relative to the expiry
// clock. It is not safe for concurrent use.
type Tracker struct {
	log      Log
	lastMark int64 // the result of log.LastMark before this process wrote any history

	first, previous Sample
	reading         history.ClockReading // the last one taken
	wall            time.Time            // wall time at the previous sample

	// These decide whether a sample's wall clocks are believed; see wallTime.
	hadMajority bool      // some sample has had the clocks of most nodes
	woke        time.Time // when the last sleep was noticed
	behindSince time.Time // since when only other nodes report an earlier time; zero if they do not
}

// NewTracker returns a tracker for a process that has not written any history yet.
func NewTracker(log Log) *Tracker { return &Tracker{log: log, lastMark: log.LastMark()} }

// Observe takes the next sample. Call it when the expiry clock begins or steps, and with each heartbeat.
func (t *Tracker) Observe(s Sample) {
	if t.first.Now.IsZero() {
		t.begin(s)
		return
	}
	if s.Slept-t.previous.Slept > maxDrift*time.Millisecond {
		t.woke = s.Now
	}

	// Undisturbed, both wall time and the expiry clock have advanced by the elapsed time.
	elapsed := s.since(t.previous)
	expectedWall := t.wall.Add(elapsed)
	t.wall = t.wallTime(s, expectedWall)
	wallJump := significant(t.wall.Sub(expectedWall))
	expiryStep := significant(s.Expiry.Sub(t.previous.Expiry) - elapsed)
	t.previous = s

	// A step of the expiry clock alone needs no test of its own, because it changes the offset.
	offset := s.Expiry.Sub(t.wall)
	if wallJump == 0 && !t.hasDrifted(offset) {
		return
	}

	t.reading = history.ClockReading{
		Time:    s.Expiry.UnixMilli(),
		Skipped: expiryStep,
		Offset:  significant(offset),
		Run:     t.reading.Run,
		Uptime:  s.since(t.first).Milliseconds(),
		Slept:   (s.Slept - t.first.Slept).Milliseconds(),
		Shift:   t.reading.Shift + wallJump,
	}
	t.log.NoteClock(t.reading)
}

// begin takes the first reading of the process. Its time also serves as Run, which identifies the process.
func (t *Tracker) begin(s Sample) {
	t.first = s
	t.previous = s
	t.wall = s.median()
	t.hadMajority = s.hasMajority()

	now := s.Expiry.UnixMilli()
	t.reading = history.ClockReading{Time: now, Run: now, Offset: significant(s.Expiry.Sub(t.wall))}
	if t.lastMark != 0 { // the previous process's last reading is valid only up to its last mark
		t.reading.Skipped = max(0, now-t.lastMark)
	}
	t.log.NoteClock(t.reading)
}

// hasDrifted reports whether the expiry clock's lead over wall time needs a new reading.
func (t *Tracker) hasDrifted(offset time.Duration) bool {
	// A small offset is recorded as 0, so a new reading might be the same as the last one.
	if significant(offset) == t.reading.Offset {
		return false
	}
	// Compare the exact offset, not the recorded form. Otherwise an offset that hovers around the tolerance would cause
	// a reading whenever it crosses it.
	return abs(offset.Milliseconds()-t.reading.Offset) > maxDrift
}

// wallTime returns the cluster's wall time, or expected if the sample is not good enough to contradict it.
func (t *Tracker) wallTime(s Sample, expected time.Time) time.Time {
	// Ignore reports from before the last sleep. Their age omits the sleep, so their extrapolated times are too early.
	predatesSleep := func(p Peer) bool { return p.Age >= s.Now.Sub(t.woke) }
	s.Peers = slices.DeleteFunc(slices.Clone(s.Peers), predatesSleep)

	// Once a sample has had the clocks of a majority, ignore samples with fewer. Until then, use whatever clocks there
	// are.
	if s.hasMajority() {
		t.hadMajority = true
	} else if t.hadMajority {
		return expected
	}

	wall := s.median()
	jumpedBack := significant(wall.Sub(expected)) < 0
	behindOwnClock := significant(wall.Sub(s.ownWall())) < 0
	if !jumpedBack || !behindOwnClock {
		t.behindSince = time.Time{}
		return wall
	}

	// Wall time seems to have jumped back, but this machine's clock has not. Reports that were delayed in a queue have
	// the same effect until newer ones arrive. So believe the jump only if it lasts.
	const patience = 3 * time.Second
	if t.behindSince.IsZero() {
		t.behindSince = s.Now
	}
	if s.Now.Sub(t.behindSince) < patience {
		return expected
	}
	return wall
}

// since returns the time that has elapsed since an earlier sample, including sleep.
func (s Sample) since(earlier Sample) time.Duration {
	return s.Now.Sub(earlier.Now) + s.Slept - earlier.Slept
}

// ownWall returns the machine's wall clock. It strips the monotonic reading, which comparisons would otherwise use.
func (s Sample) ownWall() time.Time { return s.Now.Round(0) }

// hasMajority reports whether the sample has the clocks of most nodes, counting this one.
func (s Sample) hasMajority() bool { return 2*(len(s.Peers)+1) > s.Nodes }

// median returns the median of the wall clocks.
func (s Sample) median() time.Time {
	own := s.ownWall()
	walls := []time.Time{own}
	for _, p := range s.Peers {
		// A peer that seems behind counts as agreeing with this node, as far as the delay can explain the difference.
		explained := min(max(own.Sub(p.Wall), 0), p.Delay)
		walls = append(walls, p.Wall.Add(explained))
	}
	slices.SortFunc(walls, time.Time.Compare)

	// Of two middle values, take the one that is closer to the expiry clock, so that all nodes choose alike.
	low := walls[(len(walls)-1)/2]
	high := walls[len(walls)/2]
	if s.Expiry.Sub(low) < high.Sub(s.Expiry) {
		return low
	}
	return high
}

// significant returns d in milliseconds, or 0 if it is within the [tolerance] by which clocks may differ.
func significant(d time.Duration) int64 {
	if abs(d.Milliseconds()) <= tolerance {
		return 0
	}
	return d.Milliseconds()
}

func abs(n int64) int64 { return max(n, -n) }
