package link

import (
	"fmt"
	"time"
)

// MaxResendDelay is how long after its first transmission a client may resend a write under the same ID, however slow
// the links and disks are. Nodes rely on it to recognize every resend.
const MaxResendDelay = 10 * time.Second

// SlowSync is the sync time from which a disk counts as slow.
const SlowSync = 100 * time.Millisecond

// DiskTime returns the time to allow for a write on disks with the given sync time. It is 0 below [SlowSync].
//
// One very slow sync thus lengthens the timeouts of a node's next few writes. If a node fails just then, a forwarded
// write can wait for up to [MaxWait].
func DiskTime(syncTime time.Duration) time.Duration {
	// A write has two phases, and may first wait for both phases of the previous write of its key. Each of these four
	// phases may wait for four syncs: the one that is running, two of the metadata, and its own.
	const syncs = 16
	if syncTime < SlowSync {
		return 0
	}
	return syncs * min(syncTime, MaxWait/syncs)
}

// ObserveSync records the sync time that the peer reports, in milliseconds.
func (e *Estimate) ObserveSync(ms int64) { e.syncMS.Store(min(max(ms, 0), MaxWait.Milliseconds())) }

// SyncTime returns how long the peer's completed syncs have recently taken.
func (e *Estimate) SyncTime() time.Duration { return time.Duration(e.syncMS.Load()) * time.Millisecond }

// WriteTimeout is like [Estimate.Timeout] for a request that may wait for the peer's disk.
func (e *Estimate) WriteTimeout(base time.Duration) time.Duration {
	return max(base, min(e.Timeout(0)+DiskTime(e.SyncTime()), MaxWait))
}

// NameSlowDisk adds to err, the error of a timeout, which of the nodes has the slowest disk. It returns err unchanged
// if no disk is slow.
func NameSlowDisk(err error, nodes []string, syncTime func(node string) time.Duration) error {
	var slowest string
	var longest time.Duration
	for _, node := range nodes {
		if t := syncTime(node); t > longest {
			slowest = node
			longest = t
		}
	}
	if longest < SlowSync {
		return err
	}
	return fmt.Errorf("%w (the disk of %s is slow: a sync takes %v)", err, slowest, longest.Round(10*time.Millisecond))
}
