package store

import (
	"context"
	"errors"
	"slices"
	"time"

	"dht/events/util/chans"
)

// This file decides which writes may use the space of a full disk.
//
// A journal frees space by a merge, which rewrites segments without their obsolete lines, and so needs space itself.
// The data directory therefore has a reserve, the spare space: a file that is shortened when the disk is full; see
// [spareSpace]. When a write does not fit, [displacingHistory] first deletes history to make room. After that:
//
//   - Values are refused unless the spare space has its full size. f.full holds the reason for as long as they are.
//     The lock of a transaction is a value, and adds the space for its release to that size.
//   - Write-backs may use what is kept for transactions, except for what the current locks need.
//   - Tombstones may use the spare space, except for what those locks and a merge need.
//   - The records that replace a lock may use it too, because the key cannot be read until they are stored.
//   - Merges may use all of it, and so may notes, which are writes of node.json.
//
// f.lines holds the batch that is being appended, as [files.encode] has encoded it.

// errDiskFull is why values are refused after another write had to use the spare space.
var errDiskFull = errors.New("the disk is full; deletes still work, and free space")

// spareSize returns the size that the spare space must have before n more bytes are appended.
func (f *files) spareSize(n int) int64 {
	return spareFor(max(f.largest.Load(), f.active.End+int64(n))) + f.lockSpace.Load()
}

// sealedSpareSize is like spareSize, without regard to the active segment. Any goroutine may call it.
func (f *files) sealedSpareSize() int64 { return spareFor(f.largest.Load()) + f.lockSpace.Load() }

// measureSealed sets f.largest to the size of the largest segment other than the last, which takes the appends. The
// journal's mu must be held.
func (f *files) measureSealed() {
	largest := int64(0)
	for _, s := range f.segments[:max(0, len(f.segments)-1)] {
		largest = max(largest, s.End)
	}
	f.largest.Store(largest)
}

// mergeSpace returns the most that the merge of one segment would write.
func (f *files) mergeSpace() (n int64) {
	f.journal.mu.RLock()
	defer f.journal.mu.RUnlock()
	for _, s := range f.segments {
		u := f.journal.index.UsageOf(s.ID)
		// A merge may have to keep the current values, the tombstones, and the lines that record dropped keys.
		n = max(n, u.Live+u.Dead+s.Dropped)
	}
	return n + headerAndSeal
}

// spend calls write, which writes n bytes, and lets it use the spare space down to floor bytes; see [spareSpace.spend].
// It is for the journal's writer goroutine. If the write has used spare space, values are refused afterwards.
func (f *files) spend(n, floor int64, write func() error) error {
	spent, err := f.spare.spend(n, floor, write)
	if spent && f.full == nil {
		f.full = errDiskFull
	}
	return err
}

// writeValues brings the spare space to its full size, and then calls write, which appends n bytes. If either lacks
// space, it sets f.full and starts merges in the background. Otherwise it clears f.full.
func (f *files) writeValues(n int, write func() error) error {
	f.spare.limit(f.spareSize(n))
	err := f.spare.fill(f.spareSize(n))
	if err == nil {
		err = displacingHistory(f.journal.archive, write)
	}

	f.full = nil
	if noSpace(err) {
		f.full = err
		err = errors.Join(err, f.startReclaim())
	}
	return err
}

// appendValues appends a batch that f.lines encodes. If the disk is full, it merges a segment with much garbage (see
// [merger.hasCheapMerge]). It tries again for as long as merges succeed, here or in the background.
func (f *files) appendValues(batch []Entry) error {
	for {
		merges := f.merger.merges.Load()
		err := f.writeValues(len(f.lines), func() error { return f.active.Append(f.lines) })
		// A sealed active segment means that the next one could not be created, so there is nowhere to append.
		if !noSpace(err) || f.active.Sealed {
			return err
		}

		if f.merger.hasCheapMerge() {
			f.merger.reclaim()
		}
		if f.merger.merges.Load() == merges { // neither here nor in the background
			return err
		}
		f.encode(batch) // there may be a new segment
	}
}

// appendUsingSpare appends a batch of a rank above [rankValue]. If the disk is full and the batch would use up the
// space that others need, it merges first.
func (f *files) appendUsingSpare(batch []Entry, rank spaceRank) error {
	if f.full == nil {
		_ = f.spare.fill(f.spareSize(0)) // a write-back may be a lock
		if err := displacingHistory(f.journal.archive, func() error { return f.active.Append(f.lines) }); !noSpace(err) {
			return err
		}
		f.full = errDiskFull
	}

	// The disk is full. No batch may use the last bytes of the spare space, which are for a note and for releases.
	lowest := int64(noteSpace)
	if rank != rankRelease {
		lowest += f.releaseSpace(batch)
	}

	for {
		merges := f.merger.merges.Load()
		_ = f.spare.fill(f.spareSize(0)) // take back what merges have freed
		floor := lowest + f.mergeSpace()
		if rank == rankWriteBack { // it frees nothing, so it must leave the space for deletes
			floor = lowest + spareFor(max(f.largest.Load(), f.active.End))
		}
		err := f.appendAbove(floor, batch)
		if !noSpace(err) {
			return err
		}

		// It does not fit. Merge, and try again for as long as merges succeed.
		if err := f.sealGarbage(); err != nil {
			return err
		}
		f.merger.reclaim()
		if f.merger.merges.Load() != merges { // here or in the background
			continue
		}

		// No merge was possible. If the spare space still covers floor, keep it for a later merge. Otherwise there is no
		// point in keeping it, and tombstones are the only chance to shrink a segment enough to merge it.
		_ = f.spare.fill(f.spareSize(0))
		coversMerge := f.spare.size.Load() >= floor
		if rank == rankWriteBack || rank == rankDelete && coversMerge {
			return err // the batch is too large
		}
		return f.appendAbove(lowest, batch)
	}
}

// appendAbove appends a batch, and leaves floor bytes of the spare space.
func (f *files) appendAbove(floor int64, batch []Entry) error {
	f.encode(batch)
	n := int64(len(f.lines))
	rest := f.spare.size.Load() - n
	err := f.spend(n, floor, f.withoutBlanks(func() error { return f.active.Append(f.lines) }))

	// spend frees more than the batch needs. Take that back before another program does.
	_ = f.spare.fill(rest)
	return err
}

// withoutBlanks returns a function that calls write while the active segment adds no padding after its lines, which
// would use up spare space.
func (f *files) withoutBlanks(write func() error) func() error {
	return func() error {
		f.active.FillUpTo(0)
		// Afterwards, restore the usual limit: a quarter of the size at which the segment is sealed.
		defer f.active.FillUpTo(f.limit.Load() / 4)
		return write()
	}
}

// spaceRank orders writes by how much of the spare space they may use.
type spaceRank int

const (
	rankValue     spaceRank = iota
	rankWriteBack           // see [events.Change]
	rankDelete              // a tombstone, or a dropped key
	rankRelease             // it replaces an intent, to release its key or to record the commit
)

// rankOf returns the lowest rank among the entries of a batch.
func rankOf(batch []Entry) spaceRank {
	lowest := rankRelease
	for i := range batch {
		switch e := &batch[i]; {
		case e.unlocks:
		case e.Dropped, e.Record.Deleted:
			lowest = min(lowest, rankDelete)
		case e.writeBack:
			lowest = rankWriteBack
		default:
			return rankValue
		}
	}
	return lowest
}

// startReclaim starts merges in the background, at most once in idleAfter.
func (f *files) startReclaim() error {
	if time.Since(f.reclaimStarted) < idleAfter {
		return nil
	}
	f.reclaimStarted = time.Now()
	defer chans.Signal(f.merger.urgent)
	return f.sealGarbage()
}

// sealGarbage seals the active segment, so that it can be merged, if enough of it is not current values: at least an
// eighth, and at least one block. Tombstones count toward that part, although a merge may have to keep them for now.
func (f *files) sealGarbage() error {
	f.journal.mu.RLock()
	live := f.journal.index.UsageOf(f.active.ID).Live
	f.journal.mu.RUnlock()
	if f.active.End-live < max(diskBlock, f.active.End/8) {
		return nil
	}
	return f.rotate()
}

// Probe checks whether a full disk has space for values again. It first restores the spare space.
func (f *files) Probe(context.Context) error {
	f.reserveForLocks(nil)
	return f.writeValues(0, f.active.Probe)
}

func (f *files) Full() error { return f.full }

// reclaimAll runs the most profitable merge, and continues while merges are cheap or the spare space is incomplete.
func (m *merger) reclaimAll() {
	for f := m.files; m.reclaim(); {
		if f.spare.fill(f.sealedSpareSize()) == nil && !m.hasCheapMerge() {
			return
		}
	}
}

// hasCheapMerge reports whether some segment that may be merged is at least an eighth garbage, and has at least one
// block of it. A merge of that segment writes at most seven bytes for each byte that it frees.
func (m *merger) hasCheapMerge() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.journal.mu.RLock()
	defer m.journal.mu.RUnlock()
	sealed, _ := m.files.candidates()
	return slices.ContainsFunc(sealed, func(c candidate) bool {
		return !c.excluded && c.garbage() >= max(diskBlock, c.size/8)
	})
}

// reclaim does one merge for the sake of a full disk, and reports whether it did.
func (m *merger) reclaim() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.journal.expire()
	if m.files.mayMerge() != nil {
		return false
	}
	p := m.files.planMergeWhenFull()
	return len(p.run) > 0 && m.succeeded(m.merge(p))
}

// planMergeWhenFull is like planMerge, for a full disk. Its plan does not keep the inputs as history, because they
// would then still occupy their space.
func (f *files) planMergeWhenFull() mergePlan {
	j := f.journal
	j.mu.RLock()
	defer j.mu.RUnlock()
	sealed, live := f.candidates()
	// The output must fit into the spare space apart from the room for a note, and into a segment of the usual size.
	from, to := planFull(sealed, min(f.spare.size.Load()-noteSpace, rotateAt(live, j.options.Sealed)))
	return mergePlan{run: slices.Clone(f.segments[from:to]), shadowsFrom: firstShadowing(sealed[:from])}
}
