package timeline

import (
	"slices"
	"time"

	"dht/nodes/history"
)

// Sample holds the clocks that a node sees at one moment.
type Sample struct {
	Now    time.Time     // the machine's clock, with its monotonic reading
	Slept  time.Duration // what the monotonic reading has missed in total
	Expiry time.Time
	Peers  []Peer
	Nodes  int // in the cluster
}

// Peer is another node's wall clock, extrapolated from its last report.
type Peer struct {
	Wall  time.Time
	Delay time.Duration // by how much Wall may be too early
	Age   time.Duration // of the report, without sleep
}

// Log stores the readings of a [Tracker].
type Log interface {
	// LastMark returns the time of the newest mark of history, or 0.
	LastMark() int64
	// NoteClock adds a reading. It must not block.
	NoteClock(history.ClockReading)
}

// Tracker takes a reading whenever the wall clocks jump, or move relative to the expiry clock. It is not safe for
// concurrent use.
type Tracker struct {
	log      Log
	lastMark int64 // of the previous process

	first, previous Sample
	reading         history.ClockReading // the last one taken
	wall            time.Time            // the cluster's wall time at the previous sample
	hadMajority     bool
	woke            time.Time // when the last sleep was noticed
	behindSince     time.Time // since when only other nodes report an earlier time
}

// NewTracker returns a tracker for a process that has not written a mark yet.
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
	elapsed := s.since(t.previous)
	expected := t.wall.Add(elapsed)
	t.wall = t.wallTime(s, expected)
	jump := significant(t.wall.Sub(expected))
	next := history.ClockReading{
		Time:    s.Expiry.UnixMilli(),
		Skipped: significant(s.Expiry.Sub(t.previous.Expiry) - elapsed),
		Offset:  significant(s.Expiry.Sub(t.wall)),
		Run:     t.reading.Run,
		Uptime:  s.since(t.first).Milliseconds(),
		Slept:   (s.Slept - t.first.Slept).Milliseconds(),
		Shift:   t.reading.Shift + jump,
	}
	t.previous = s

	// Comparing the exact offset keeps one that hovers around the tolerance from causing a reading each time.
	drifted := abs(s.Expiry.Sub(t.wall).Milliseconds()-t.reading.Offset) > maxDrift && next.Offset != t.reading.Offset
	if jump != 0 || drifted {
		t.reading = next
		t.log.NoteClock(next)
	}
}

func (t *Tracker) begin(s Sample) {
	t.first = s
	t.previous = s
	t.wall = s.median()
	t.hadMajority = s.hasMajority()
	now := s.Expiry.UnixMilli()
	t.reading = history.ClockReading{Time: now, Run: now, Offset: significant(s.Expiry.Sub(t.wall))}
	if t.lastMark != 0 {
		t.reading.Skipped = max(0, now-t.lastMark)
	}
	t.log.NoteClock(t.reading)
}

// wallTime returns the cluster's wall time, or expected if the sample is not good enough to contradict it.
func (t *Tracker) wallTime(s Sample, expected time.Time) time.Time {
	s.Peers = slices.DeleteFunc(slices.Clone(s.Peers), func(p Peer) bool { return p.Age >= s.Now.Sub(t.woke) })
	if s.hasMajority() {
		t.hadMajority = true
	} else if t.hadMajority {
		return expected
	}
	wall := s.median()
	onlyPeersBehind := significant(wall.Sub(expected)) < 0 && significant(wall.Sub(s.Now.Round(0))) < 0
	if !onlyPeersBehind {
		t.behindSince = time.Time{}
		return wall
	}
	// Reports that waited in a queue look like clocks that were set back, until newer ones arrive.
	const patience = 3 * time.Second
	if t.behindSince.IsZero() {
		t.behindSince = s.Now
	}
	if s.Now.Sub(t.behindSince) < patience {
		return expected
	}
	return wall
}

// since returns the time that has elapsed since an earlier sample.
func (s Sample) since(earlier Sample) time.Duration {
	return s.Now.Sub(earlier.Now) + s.Slept - earlier.Slept
}

func (s Sample) hasMajority() bool { return 2*(len(s.Peers)+1) > s.Nodes }

// median returns the median of the wall clocks. Of two, it takes the one that is closer to the expiry clock, so that
// all nodes choose alike.
func (s Sample) median() time.Time {
	own := s.Now.Round(0)
	walls := []time.Time{own}
	for _, p := range s.Peers {
		explained := min(max(own.Sub(p.Wall), 0), p.Delay)
		walls = append(walls, p.Wall.Add(explained))
	}
	slices.SortFunc(walls, time.Time.Compare)
	low := walls[(len(walls)-1)/2]
	high := walls[len(walls)/2]
	if s.Expiry.Sub(low) < high.Sub(s.Expiry) {
		return low
	}
	return high
}

// significant returns d in milliseconds, or 0 if it is within the tolerance.
func significant(d time.Duration) int64 {
	if abs(d.Milliseconds()) <= tolerance {
		return 0
	}
	return d.Milliseconds()
}

func abs(n int64) int64 { return max(n, -n) }
