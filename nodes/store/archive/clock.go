package archive

import (
	"slices"
	"sync"

	"dht/nodes/history"
)

// maxReadings limits the clock readings in memory. A drifting clock causes about a hundred a day.
const maxReadings = 2048

// clockLog holds the clock readings that history needs to translate the times of marks to wall time. It is safe for
// concurrent use.
//
// A [mark] notes where the journal ended at some time. That time is on the expiry clock, which decides when values
// expire. The expiry clock never goes back, so it can differ from the wall clocks of the nodes, which may jump either
// way. A reading says how the two relate, from its own time until the next reading.
//
// Each reading is saved with the next mark. The first mark of a file also repeats the last reading that was saved
// before, because older files may be removed.
type clockLog struct {
	mu       sync.Mutex
	readings []history.ClockReading // oldest first
	unsaved  int                    // how many of the last ones are in no mark
	jumped   bool                   // an unsaved one shows a jump of the wall clocks, so a mark is due
}

// NoteClock records a reading. If the wall clocks have jumped, it causes a mark. It does not wait for the disk.
func (a *Archive) NoteClock(r history.ClockReading) {
	if a.clock.add(r) {
		a.marker.signal()
	}
}

// LastMark returns the time of the newest mark, or 0.
func (a *Archive) LastMark() int64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.last().Time
}

// ClockReadings returns the readings that cover the history, the oldest first.
func (a *Archive) ClockReadings() []history.ClockReading {
	a.clock.mu.Lock()
	defer a.clock.mu.Unlock()
	return slices.Clone(a.clock.readings)
}

// add appends a reading, and reports whether a mark is due.
func (c *clockLog) add(r history.ClockReading) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	// Run identifies the process, and Shift is the sum of the jumps of the wall clocks that it has seen. So two
	// readings of one process with different shifts mean that the wall clocks have jumped in between.
	if n := len(c.readings); n > 0 && c.readings[n-1].Run == r.Run && c.readings[n-1].Shift != r.Shift {
		c.jumped = true
	}
	c.readings = append(c.readings, r)
	c.unsaved++
	c.drop(len(c.readings) - maxReadings)
	return c.jumped
}

// drop removes the oldest n readings. The caller holds mu.
func (c *clockLog) drop(n int) {
	c.readings = c.readings[max(n, 0):]
	c.unsaved = min(c.unsaved, len(c.readings))
}

// prepend adds readings that were loaded from saved marks. It skips those that are not older than the readings in
// memory.
func (c *clockLog) prepend(loaded []history.ClockReading) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.readings) > 0 {
		oldest := c.readings[0].Time
		loaded = slices.DeleteFunc(loaded, func(r history.ClockReading) bool { return r.Time >= oldest })
	}
	c.readings = append(loaded, c.readings...)
	c.drop(len(c.readings) - maxReadings)
}

// trim removes the readings that no time from t on needs. It keeps the reading that is valid at t.
func (c *clockLog) trim(t int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(c.readings) > 1 && c.readings[1].Time <= t {
		c.drop(1)
	}
}

// markDue reports whether a reading must be saved even if the journal has not changed.
func (c *clockLog) markDue() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.jumped
}

// forMark returns the readings to save in a mark at time t: the unsaved ones up to t and, for the first mark of a file,
// the one before them.
func (c *clockLog) forMark(t int64, firstOfFile bool) (readings []history.ClockReading) {
	c.mu.Lock()
	defer c.mu.Unlock()
	start := len(c.readings) - c.unsaved
	if firstOfFile {
		start = max(start-1, 0)
	}
	for _, r := range c.readings[start:] {
		if r.Time <= t {
			readings = append(readings, r)
		}
	}
	return readings
}

// saved records that a mark holds these readings.
func (c *clockLog) saved(readings []history.ClockReading) {
	if len(readings) == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	newest := slices.Index(c.readings, readings[len(readings)-1])
	c.unsaved = min(c.unsaved, len(c.readings)-1-newest)
	if c.unsaved == 0 {
		c.jumped = false
	}
}

// ClockOffsets returns how far the expiry clock was ahead of the wall clocks at time t, and how far it is now.
func (a *Archive) ClockOffsets(t int64) (then, now int64) {
	a.clock.mu.Lock()
	defer a.clock.mu.Unlock()
	for _, r := range a.clock.readings {
		if r.Time <= t {
			then = r.Offset
		}
		now = r.Offset
	}
	return then, now
}
