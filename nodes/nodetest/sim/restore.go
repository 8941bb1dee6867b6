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
	s.params = s.drawParams()
	p := &s.params
	p.nodes = 3
	p.copies = 3
	p.changes = 0
	p.fresh = false
	p.loss = 0
	p.duplicate = 0
	p.late = 0
	p.wrong = 0
	p.faultEvery = 0
	p.absence = 0
	p.steps = 0
	p.delay = min(p.delay, 2*time.Millisecond)
	p.sync = min(p.sync, time.Millisecond)
	p.requests = 100
	p.unknown = math.MaxInt
	p.think = faultPeriod / 100
	s.after(s.upTo(time.Second), s.restoreBackup)
	return s.simulate()
}

// restoreBackup copies a node's disk, and later restarts the node from that copy.
func (s *Simulation) restoreBackup() {
	s.Shuffle(len(s.machines), func(i, j int) { s.machines[i], s.machines[j] = s.machines[j], s.machines[i] })
	old := s.machines[0]
	behind := s.machines[1]
	down := s.machines[2]
	backup := *old.disk
	backup.records = maps.Clone(backup.records)
	s.log(old.name, "has its folder copied")
	s.after(12*time.Second+s.upTo(time.Second), func() { // by then the others have saved its newest version
		behind.crash()
		s.after(s.upTo(5*time.Second), func() {
			s.log(old.name, "gets the copy back")
			old.crash()
			down.crash()
			old.disk = &backup
			s.after(s.upTo(time.Second), behind.start)
			// A node that starts first detects the rollback only shortly after it has met the others.
			s.after(2*time.Second, old.start)
			s.after(s.upTo(10*time.Second), down.start)
		})
	})
}
