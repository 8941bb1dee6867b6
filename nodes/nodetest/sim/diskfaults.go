package sim

import (
	"fmt"
	"io"
	"time"

	"dht/events"
)

// RunDisks is like [Run] or [RunOneCopy], but disks also fail writes, stall and are slow. Nodes measure their disks, so
// their timeouts vary.
func RunDisks(seed uint64, trace io.Writer) Result {
	s := newRun(seed, trace)
	if s.chance(0.3) {
		s.oneCopy(&s.params)
	}
	s.params.diskFaultEvery = pick(s, 300*time.Millisecond, time.Second, 5*time.Second)
	s.params.think = pick(s, s.params.think, faultPeriod/time.Duration(s.params.requests))

	// The network exists only once simulate has begun.
	s.after(0, func() {
		s.network.tap = s.checkVotes
		s.injectDiskFault()
	})
	return s.simulate()
}

// diskFaults holds the times until which a machine's disk misbehaves. The faults outlast a restart.
type diskFaults struct {
	failsUntil  time.Duration // writes fail without effect, as on a full disk
	stallsUntil time.Duration // no sync completes
	slowUntil   time.Duration // each sync takes slowBy longer
	slowBy      time.Duration
}

var errDiskWrite = fmt.Errorf("%w: the disk has failed a write", events.ErrReadOnly)

// delay returns what the faults add to a sync that begins now.
func (f *diskFaults) delay(now time.Duration) time.Duration {
	delay := max(0, f.stallsUntil-now)
	if now < f.slowUntil {
		delay += f.slowBy
	}
	return delay
}

// injectDiskFault gives a random disk a fault, and reschedules itself.
func (s *Simulation) injectDiskFault() {
	if s.now >= faultPeriod {
		return
	}
	s.after(s.about(s.params.diskFaultEvery), s.injectDiskFault)

	m := s.machines[s.IntN(len(s.machines))]
	until := min(s.now+s.about(3*s.params.diskFaultEvery), faultPeriod)
	switch s.IntN(3) {
	case 0:
		m.faults.failsUntil = until
	case 1:
		m.faults.stallsUntil = until
	default:
		m.faults.slowUntil = until
		m.faults.slowBy = s.upTo(time.Second)
	}
	s.log(m.name, "has a faulty disk: %+v", m.faults)
}

// hasDiskFaults reports whether faults of the disks may delay or fail a request now.
func (s *Simulation) hasDiskFaults() bool {
	return s.params.diskFaultEvery > 0 && s.now < faultPeriod+2*recoveryTime
}

// checkVotes reports a vote that the reservation on the node's disk does not cover. The reservation is the ballot up to
// which a node may vote. After a restart it stands in for the promises that were only in memory, so a crash would make
// the node forget an uncovered vote. The votes are checked directly, because clients would notice the fault only if a
// crash and a lower ballot happened to follow at once.
func (s *Simulation) checkVotes(l link, op events.Op, request, reply []byte) {
	isVote := op == events.OpPrepare || op == events.OpAccept
	if !isVote || reply == nil {
		return
	}

	reqs, _ := events.DecodeRequestsOf(op, request) // the simulation sends only well-formed messages
	answers, _ := events.DecodeAnswers(reply)
	reserved := s.machine(l.from).disk.reserved
	for i, a := range answers {
		voted := a.Code == "" && a.Owner > 0 && a.Status != events.StatusSuperseded
		if voted && reqs[i].Version.Compare(reserved) > 0 {
			s.violations = append(s.violations,
				fmt.Sprintf("%s has voted for %s, but its disk reserves only %s", l.from, reqs[i].Version, reserved))
		}
	}
}

// SyncTime returns the duration of the last sync, in a run with faulty disks.
func (s *store) SyncTime() time.Duration {
	if s.process.machine.params.diskFaultEvery == 0 {
		return 0
	}
	return s.lastSync
}

// DiskWait returns how long the current batch has been waiting for the disk, in a run with faulty disks.
func (s *store) DiskWait() time.Duration {
	m := s.process.machine
	if m.params.diskFaultEvery == 0 || len(s.batch) == 0 {
		return 0
	}
	return m.now - s.syncBegun
}
