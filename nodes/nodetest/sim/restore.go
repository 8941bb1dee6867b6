package sim

import (
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"time"

	"dht/events"
	"dht/nodes/placement"
)

// These runs replace a node's disk by an older copy, as a restore from a backup does. Such a node has forgotten writes
// that it acknowledged. It can tell only because the others remember the newest version that it has reported; see
// [events.Origin]. To set a data directory aside is to start again with an empty one.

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
// writes before it wakes. The restore really loses the writes that the backups lack, so those go to keys that no client
// reads.
func RunRestoredMajority(seed uint64, trace io.Writer) Result {
	s := &Simulation{loop: newLoop(seed, trace)}
	s.params = s.drawRestoreParams()
	s.params.clientsFrom = restoreMajorityAt + 2*time.Second
	s.params.expiring = 0 // values with a TTL would be written before the restore, and get lost
	s.after(2*time.Second, s.restoreMajority)
	return s.simulate()
}

// RunRestoredAtOneCopy restores a node from a backup while keys have one copy, and then changes to three copies. The
// node must keep its data directory, even when it restarts afterwards. The write that its backup lacks goes to a key
// that no client reads, and may be the newest write in the cluster.
func RunRestoredAtOneCopy(seed uint64, trace io.Writer) Result {
	s := &Simulation{loop: newLoop(seed, trace)}
	s.params = s.drawRestoreParams()
	s.params.copies = 1
	s.params.expiring = 0 // values with a TTL would be written before the restore, and get lost
	s.params.clientsFrom = restoreOneCopyAt + pick(s, 2*time.Second, 15*time.Second)
	s.after(2*time.Second, s.restoreAtOneCopy)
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
			// Start the restored node after the node that is behind. If it started first, it would detect the rollback
			// only shortly after it has met the others.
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
	sleeper.putUnrecorded("lost")
}

// restoreOneCopyAt is when restoreAtOneCopy puts the backup in place.
const restoreOneCopyAt = 8 * time.Second

// restoreAtOneCopy returns the owner of two keys to a backup that has only the first, and then asks for three copies.
func (s *Simulation) restoreAtOneCopy() {
	owner := pick(s, s.machines...)
	owner.putUnrecorded(s.keyOwnedBy(owner, "kept"))

	var backup *disk
	s.after(2*time.Second, func() {
		backup = owner.copyDisk()
		owner.putUnrecorded(s.keyOwnedBy(owner, "lost"))
	})
	s.after(restoreOneCopyAt-s.now, func() {
		s.log(owner.name, "gets the copy back")
		owner.crash()
		owner.disk = backup
		s.after(s.upTo(time.Second), owner.start)
	})

	// The change may also begin before the node is back.
	s.after(restoreOneCopyAt-s.now+s.upTo(5*time.Second), func() { s.changeCopies(3) })

	s.after(restoreOneCopyAt-s.now+10*time.Second, func() {
		if owner.process != nil {
			owner.stop()
		}
	})
	s.after(faultPeriod-s.now, func() {
		if owner.disk != backup {
			s.violations = append(s.violations, owner.name+" has set aside a directory that was restored at one copy")
		}
	})
}

// keyOwnedBy returns a key with the given prefix whose first owner is m.
func (s *Simulation) keyOwnedBy(m *machine, prefix string) string {
	for i := 0; ; i++ {
		key := fmt.Sprint(prefix, i)
		if s.latestMap.NodeName(s.latestMap.Owners([]byte(key), nil)[0]) == m.name {
			return key
		}
	}
}

// changeCopies makes one running node adopt a map that differs only in the number of copies.
func (s *Simulation) changeCopies(copies events.Copies) {
	c := s.latestMap.Cluster()
	c.Epoch++
	c.Copies = copies
	if !s.accept(c) {
		panic("no majority is running")
	}
	s.latestMap = mustParseMap(c)

	serves := func(m *machine) bool { return m.process != nil && m.process.serves }
	first := s.machines[slices.IndexFunc(s.machines, serves)]
	s.log(first.name, "begins with map %s: copies = %s", s.latestMap.ID(), c.Copies)
	first.process.handleError(first.process.node.AdoptMap(s.latestMap, []*placement.Map{}))
}

// putUnrecorded writes a key that no client reads, and so is not part of the history.
func (m *machine) putUnrecorded(key string) {
	put := events.Request{Key: []byte(key), Value: []byte("1"), To: m.name}
	m.process.handleRequest(events.OpPut, events.AppendRequests(nil, put), func([]byte) {})
}

// copyDisk returns a backup of the machine's disk.
func (m *machine) copyDisk() *disk {
	m.log(m.name, "has its data directory copied")
	backup := *m.disk
	backup.records = maps.Clone(backup.records)
	return &backup
}
