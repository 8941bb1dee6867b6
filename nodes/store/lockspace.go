package store

import "dht/events"

// This file sizes the part of the spare space that lets a full disk release the locks of transactions. A key cannot be
// read while it is locked, so a journal stores a lock only together with the space for its release; see full.go.

// LockSpaceOn returns the [Options.LockSpace] for a disk of the given size, which is 0 if it is unknown. That holds the
// write-back of the largest lock, with its release, unless it would take too much of a very small disk.
func LockSpaceOn(diskSize int64) int64 {
	const enough = 4 * events.MaxValue
	if diskSize == 0 {
		return enough
	}
	return min(enough, diskSize/32)
}

// releaseSpace returns the space that is needed to release the current locks, and those of an encoded batch. A lock is
// replaced at most twice, to record the commit and to release the key, and neither line is much longer than its own.
func (f *files) releaseSpace(batch []Entry) int64 {
	f.journal.mu.RLock()
	locked := f.journal.index.LockedBytes()
	f.journal.mu.RUnlock()

	for i := range batch {
		if e := &batch[i]; e.Record.IsIntent() && !e.unlocks {
			locked += int64(e.At.Size)
		}
	}
	return 2 * locked
}

// lockSpaceFor returns the least that f.lockSpace must be before an encoded batch is appended. Half of
// [Options.LockSpace] always remains for write-backs.
func (f *files) lockSpaceFor(batch []Entry) int64 {
	least := f.journal.options.LockSpace
	needed := f.releaseSpace(batch) + least/2
	return max(least, (needed+spareStep-1)/spareStep*spareStep)
}

// reserveForLocks sets f.lockSpace for an encoded batch. Shortening the spare space takes a sync, so f.lockSpace
// shrinks only if the disk is full, or when the journal is idle.
func (f *files) reserveForLocks(batch []Entry) {
	if needed := f.lockSpaceFor(batch); needed > f.lockSpace.Load() || f.full != nil {
		f.lockSpace.Store(needed)
	}
}
