package sim

import (
	"time"
	"unsafe"

	"dht/events/cutoff"
)

// watch simulates the wall clock and the monotonic clock of a machine or client. Setting the wall clock does not
// affect the monotonic one.
type watch struct {
	*Simulation
	name  string           // of the machine or client
	early [2]time.Duration // the wall clock's skew at the start and at the end of the run
	off   time.Duration    // additional offset from setting the wall clock
	turn  int              // how often it was set
	node  bool             // it belongs to a machine

	slept     time.Duration // in total; the monotonic clock has missed it
	overslept time.Duration // in total; counted as sleep by mistake
	paused    time.Duration // in total; all clocks have missed it, but the wall clock may have been set since
	wrong     time.Duration // until when the wall clock was off
}

// maxSkew is the largest error of a wall clock that has not been set wrong.
const maxSkew = 200 * time.Millisecond

// noon is the start of every run, in Unix milliseconds.
const noon = 1_790_000_000_000

func (s *Simulation) newWatch(name string, node bool) *watch {
	w := &watch{Simulation: s, name: name, node: node}
	if s.weather.skew {
		w.early = [2]time.Duration{s.upTo(2*maxSkew) - maxSkew, s.upTo(2*maxSkew) - maxSkew}
	}
	return w
}

// time is the simulated [time.Now].
func (w *watch) time() time.Time {
	drift := time.Duration(float64(w.early[1]-w.early[0]) * min(1, w.now.Seconds()/longest.Seconds()))
	return reading(time.UnixMilli(noon).Add(w.now+w.early[0]+drift+w.off), w.monotonic())
}

// sleep returns how long the machine believes that it has slept.
func (w *watch) sleep() time.Duration { return w.slept + w.overslept }

// newCutoffClock returns the cutoff clock of a process that starts now. Its origin is far from all others.
func (w *watch) newCutoffClock() *cutoff.Clock {
	w.processes++
	return cutoff.NewSimulated(w.time, w.sleep, w.processes<<32)
}

// monotonic returns the time for which the machine has been running.
func (w *watch) monotonic() time.Duration { return w.now - w.slept - w.paused }

// setOff sets the wall clock's offset from the true time.
func (w *watch) setOff(off time.Duration) {
	if w.off != 0 {
		w.wrong = w.now
	}
	w.off = off
	w.turn++
	w.log(w.name, "its clock is set to %v", w.time().UTC())
	w.noteWrongClocks()
}

// right returns the true time.
func (s *Simulation) right() time.Time { return time.UnixMilli(noon).Add(s.now) }

// reading returns a time with both a wall and a monotonic reading, like [time.Now]. It needs unsafe, because package
// time has no such constructor.
func reading(wall time.Time, monotonic time.Duration) (t time.Time) {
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

// set gives some wall clocks the same random offset, and corrects them later with probability rightAgain.
func (s *Simulation) set(watches []*watch, rightAgain float64, within time.Duration) {
	off := pick(s, time.Second, 3*time.Second, 30*time.Second, 2*time.Hour, 90*day, 73*year)
	if s.chance(0.5) {
		off = -min(off, noon*time.Millisecond-time.Minute) // to 1970 at the earliest
	}
	right := s.upTo(within)
	isSetRight := s.chance(rightAgain)
	for _, w := range watches {
		w.setOff(off)
		if turn := w.turn; isSetRight {
			s.after(right, func() {
				if turn == w.turn {
					w.setOff(0)
				}
			})
		}
	}
}

// step sets some clocks wrong, and reschedules itself.
func (s *Simulation) step() {
	if s.weather.steps == 0 {
		return
	}
	s.after(s.about(s.weather.steps), s.step)
	var watches []*watch
	for _, m := range s.machines {
		if !s.weather.right {
			watches = append(watches, m.watch)
		}
	}
	for _, c := range s.clients {
		watches = append(watches, c.watch)
	}
	s.Shuffle(len(watches), func(i, j int) { watches[i], watches[j] = watches[j], watches[i] })
	watches = watches[:pick(s, 1, 1+s.IntN(len(watches)), len(watches))]
	if s.chance(0.5) {
		s.set(watches, 2./3, 10*time.Second)
		return
	}
	for i := range watches {
		s.set(watches[i:i+1], 2./3, 10*time.Second)
	}
}
