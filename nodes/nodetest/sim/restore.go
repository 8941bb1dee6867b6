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

// These runs replace a node's disk by an older copy, as a restore from a backup does. The node has then forgotten
// writes that it acknowledged, and cannot detect that by itself. But the other nodes remember the newest version that
// it has reported, and send that version back when they meet it; see [events.Origin].
//
// What the node must do then depends on the case, and each case has a run:
//
//   - Normally it sets its data directory aside: it starts again with an empty one, and copies its keys from the other
//     nodes. See [RunOldFolder].
//   - If a majority was restored and has acknowledged new writes, those nodes must keep their directories, or the new
//     writes would be lost. See [RunRestoredMajority].
//   - If keys have one copy, the node must keep its directory, because no other node has its keys. It serves once
//     the loss is confirmed. See [RunRestoredAtOneCopy].
//
// Each run has a script, which schedules its faults with s.after. The script itself takes no simulated time, so
// whatever it calls directly happens before all that it schedules.

// RunOldFolder is like [Run] with a single fault: one node's data directory is restored from a backup that is some
// seconds old, while a second node has missed the latest writes and the third is down.
func RunOldFolder(seed uint64, trace io.Writer) Result {
	s := &Simulation{loop: newLoop(seed, trace)}
	s.params = s.drawRestoreParams()
	// A client normally stops writing after a few writes whose outcome it has not learned. The outages cause such
	// writes, so lift that limit to keep the clients writing.
	s.params.unknown = math.MaxInt
	s.after(s.upTo(time.Second), s.restoreBackup)
	return s.simulate()
}

// RunRestoredMajority is like [RunOldFolder], but two nodes return to a backup while the third sleeps. They acknowledge
// writes before it wakes. The restore may really lose the writes that the backups lack, which is no fault of the
// cluster. So the clients begin only after the restore.
func RunRestoredMajority(seed uint64, trace io.Writer) Result {
	s := &Simulation{loop: newLoop(seed, trace)}
	s.params = s.drawRestoreParams()
	s.params.clientsFrom = restoreMajorityAt + 2*time.Second
	s.params.expiring = 0 // values with a TTL would be written before the restore, and get lost
	s.after(2*time.Second, s.restoreMajority)
	return s.simulate()
}

// RunRestoredAtOneCopy restores a node from a backup while keys have one copy, and then changes to three copies. The
// node must keep its data directory, even when it restarts afterwards. The clients begin only after the restore, which
// really loses a write. That write may be the newest in the cluster.
func RunRestoredAtOneCopy(seed uint64, trace io.Writer) Result {
	s := &Simulation{loop: newLoop(seed, trace)}
	s.params = s.drawRestoreParams()
	s.params.copies = 1
	s.params.expiring = 0 // values with a TTL would be written before the restore, and get lost
	s.params.clientsFrom = restoreOneCopyAt + pick(s, 2*time.Second, 15*time.Second)
	s.after(2*time.Second, s.restoreAtOneCopy)
	return s.simulate()
}

// drawRestoreParams returns the parameters of three nodes with three copies, fast links and disks, and no random
// faults. The clients spread their requests over the whole period of faults.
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

// restoreBackup is the script of [RunOldFolder]. The three nodes get these roles:
//
//   - old is backed up now, and later restarts from that backup.
//   - behind crashes some seconds before the restore, and so misses the latest writes.
//   - down crashes at the restore. It is then the only node that has the latest writes.
//
// So old and behind form a majority that lacks acknowledged writes. If old served from its backup, clients would read
// stale values.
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
			// Start old only when behind is up, so that old learns of the restore before it serves. This avoids a known
			// gap: a node that starts alone serves from its backup until shortly after it has met another node.
			s.after(2*time.Second, old.start)
			s.after(s.upTo(10*time.Second), down.start)
		})
	})
}

// restoreMajorityAt is when restoreMajority puts the backups in place.
const restoreMajorityAt = 8 * time.Second

// restoreMajority is the script of [RunRestoredMajority]. It backs up two nodes now, and restarts both from their
// backups at restoreMajorityAt. The third node falls asleep a second before that, and wakes only after the clients have
// begun.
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

	// This write happens now: after the backups were taken, and before the sleep and the restore. The sleeper will thus
	// remember a newer version of the other two nodes than their backups have.
	sleeper.putUnrecorded("lost")
}

// restoreOneCopyAt is when restoreAtOneCopy puts the backup in place.
const restoreOneCopyAt = 8 * time.Second

// restoreAtOneCopy is the script of [RunRestoredAtOneCopy]. One node stores a key, is backed up, and stores a second
// key. At restoreOneCopyAt it restarts from the backup, and so loses the second key.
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
		owner.confirmLoss()
	})

	// Change to three copies. The change may also begin before the node is back.
	s.after(restoreOneCopyAt-s.now+s.upTo(5*time.Second), func() { s.changeCopies(3) })

	// Restart the node once more; stop also schedules the next start. Keys may have three copies by now, but the node
	// must still keep its directory.
	s.after(restoreOneCopyAt-s.now+10*time.Second, func() {
		if owner.process != nil {
			owner.stop()
		}
	})

	// A node that sets its directory aside gets a new disk, so the check compares the pointers.
	s.after(faultPeriod-s.now, func() {
		if owner.disk != backup {
			s.violations = append(s.violations, owner.name+" has set aside a directory that was restored at one copy")
		}
	})
}

// confirmLoss acts as an operator who runs dht confirm-loss as soon as the node waits for that.
func (m *machine) confirmLoss() {
	switch p := m.process; {
	case p != nil && p.node.Missing() != nil:
		m.log(m.name, "has its loss confirmed")
		p.handleError(p.node.ConfirmLoss())
	case m.now < faultPeriod:
		m.after(100*time.Millisecond, m.confirmLoss)
	}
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

// putUnrecorded writes a key that no client reads. The write is not among the operations that are checked for
// linearizability, so a restore may lose it.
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
