package sim

import (
	"io"
	"maps"
	"math"
	"time"
)

// RunOldFolder is like [Run] with a single fault: one node's data directory is restored from a backup that is some
// seconds old, while a second node has missed the latest writes and the third is down.
func RunOldFolder(seed uint64, trace io.Writer) Result {
	s := &Simulation{loop: newLoop(seed, trace)}
	s.weather = s.forecast()
	w := &s.weather
	w.nodes, w.copies, w.changes, w.fresh = 3, 3, 0, false
	w.loss, w.twice, w.late, w.wrong, w.calm, w.absence, w.steps = 0, 0, 0, 0, 0, 0, 0
	w.delay, w.sync = min(w.delay, 2*time.Millisecond), min(w.sync, time.Millisecond)
	w.requests, w.unknown, w.think = 100, math.MaxInt, longest/100
	s.after(s.upTo(time.Second), s.putBack)
	return s.live()
}

// putBack copies a node's disk, and later restarts the node from that copy.
func (s *Simulation) putBack() {
	s.Shuffle(len(s.machines), func(i, j int) { s.machines[i], s.machines[j] = s.machines[j], s.machines[i] })
	old, behind, down := s.machines[0], s.machines[1], s.machines[2]
	folder := *old.disk
	folder.records = maps.Clone(folder.records)
	s.log(old.name, "has its folder copied")
	s.after(12*time.Second+s.upTo(time.Second), func() { // by then the others have saved its newest version
		behind.crash()
		s.after(s.upTo(5*time.Second), func() {
			s.log(old.name, "gets the copy back")
			old.crash()
			down.crash()
			old.disk = &folder
			s.after(s.upTo(time.Second), behind.start)
			// A node that starts first detects the rollback only shortly after it has met the others.
			s.after(2*time.Second, old.start)
			s.after(s.upTo(10*time.Second), down.start)
		})
	})
}
