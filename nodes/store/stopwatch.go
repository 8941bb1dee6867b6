package store

import (
	"sync"
	"time"
)

const (
	// stopwatchTick is how often a running stopwatch checks that the process is running too.
	stopwatchTick = 50 * time.Millisecond
	// minPause is the shortest gap between two checks that counts as a pause rather than a scheduling delay.
	minPause = 250 * time.Millisecond
)

// stopwatch measures time without the pauses of the process, such as by SIGSTOP or a frozen container. While it runs, a
// timer reads the clock every stopwatchTick. A blocked system call does not stop that timer, but a pause does, so a gap
// of minPause or more between two readings is left out.
//
// The zero value is stopped. It is safe for concurrent use.
type stopwatch struct {
	mu      sync.Mutex
	running int           // calls of start without a stop
	total   time.Duration // from the outermost start until checked
	checked time.Time
	timer   *time.Timer // nil unless a tick is pending
}

// start starts the stopwatch unless it is running, and returns its reading. Each call needs a call of stop.
func (s *stopwatch) start() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.advance()
	s.running++
	if s.timer == nil {
		s.timer = time.AfterFunc(stopwatchTick, s.tick)
	}
	return s.total
}

// stop undoes one start, and returns the reading. It leaves the tick pending, so that quick operations share a timer.
func (s *stopwatch) stop() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.advance()
	s.running--
	return s.total
}

// elapsed returns the time since the outermost start, or 0 if the stopwatch is stopped.
func (s *stopwatch) elapsed() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.advance()
	return s.total
}

// tick is the timer's function. It lets the timer end once the stopwatch has stopped.
func (s *stopwatch) tick() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running == 0 {
		s.timer = nil
		return
	}
	s.advance()
	s.timer.Reset(stopwatchTick)
}

// advance brings total up to date. The caller holds mu.
func (s *stopwatch) advance() {
	now := time.Now() // the journal's clock may stand still
	gap := now.Sub(s.checked)
	s.checked = now
	switch {
	case s.running == 0:
		s.total = 0
	case gap < minPause:
		s.total += gap
	}
}
