package sim

import (
	"io"
	"maps"
	"math"
	"time"

	"dht/events"
)

// RunOldFolder is like [Run] with a single fault: one node's data directory is restored from a backup that is some
// seconds old, while a second node has missed the latest writes and the third is down.
func RunOldFolder(seed uint64, trace io.Writer) Result {
	s := &Simulation{loop: newLoop(seed, trace)}
	s.params = s.drawRestoreParams()
	s.params.unknown = math.MaxInt
	s.after(s.upTo(time.Second), s.restoreBackup)
	return s.simulate()
}

// RunRestoredMajority is like [RunOldFolder], but two nodes return to a backup while the third sleeps. They acknowledge
// writes before it wakes. The writes that their backups lack are of other keys, because the restore loses those.
func RunRestoredMajority(seed uint64, trace io.Writer) Result {
	s := &Simulation{loop: newLoop(seed, trace)}
	s.params = s.drawRestoreParams()
	s.params.clientsFrom = restoreMajorityAt + 2*time.Second
	s.params.expiring = 0 // those are also written before the restore
	s.after(2*time.Second, s.restoreMajority)
	return s.simulate()
}

// drawRestoreParams returns the parameters of three nodes with three copies, and without random faults.
func (s *Simulation) drawRestoreParams() params {
	p := s.drawParams()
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
	p.think = faultPeriod / 100
	return p
}

// restoreBackup copies a node's disk, and later restarts the node from that copy.
func (s *Simulation) restoreBackup() {
	s.Shuffle(len(s.machines), func(i, j int) { s.machines[i], s.machines[j] = s.machines[j], s.machines[i] })
	old := s.machines[0]
	behind := s.machines[1]
	down := s.machines[2]
	backup := old.copyDisk()
	s.after(12*time.Second+s.upTo(time.Second), func() { // by then the others have saved its newest version
		behind.crash()
		s.after(s.upTo(5*time.Second), func() {
			s.log(old.name, "gets the copy back")
			old.crash()
			down.crash()
			old.disk = backup
			s.after(s.upTo(time.Second), behind.start)
			// A node that starts first detects the rollback only shortly after it has met the others.
			s.after(2*time.Second, old.start)
			s.after(s.upTo(10*time.Second), down.start)
		})
	})
}

// restoreMajorityAt is when restoreMajority puts the backups in place.
const restoreMajorityAt = 8 * time.Second

// restoreMajority copies the disks of two nodes, and restarts both from their copies while the third sleeps.
func (s *Simulation) restoreMajority() {
	s.Shuffle(len(s.machines), func(i, j int) { s.machines[i], s.machines[j] = s.machines[j], s.machines[i] })
	sleeper := s.machines[0]
	s.after(restoreMajorityAt-s.now-time.Second, func() { sleeper.sleep(6*time.Second + s.upTo(10*time.Second)) })

	for _, m := range s.machines[1:] {
		backup := m.copyDisk()
		s.after(restoreMajorityAt-s.now, func() {
			s.log(m.name, "gets the copy back")
			m.crash()
			m.disk = backup
			s.after(s.upTo(time.Second), m.start)
		})
	}

	// The sleeper remembers that the others have stored this key.
	put := events.Request{Key: []byte("lost"), Value: []byte("1"), To: sleeper.name}
	sleeper.process.handleRequest(events.OpPut, events.AppendRequests(nil, put), func([]byte) {})
}

// copyDisk returns a backup of the machine's disk.
func (m *machine) copyDisk() *disk {
	m.log(m.name, "has its data directory copied")
	backup := *m.disk
	backup.records = maps.Clone(backup.records)
	return &backup
}
