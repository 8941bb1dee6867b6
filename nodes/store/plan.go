package store

import (
	"math"
	"slices"

	"dht/nodes/store/segment"
)

// This file chooses the segments that a merge rewrites without their obsolete lines. Only sealed segments are merged,
// which are those that the journal no longer appends to. Garbage is the bytes that a merge would free.
//
// A delete is either a tombstone or a dropped line, which removes a key without a tombstone. A delete shadows the older
// records of its key, which a restart would otherwise bring back. The delete is pinned, and cannot be freed, while an
// older segment may still hold such a record.

// candidate describes a sealed segment for the merge planner.
type candidate struct {
	size          int64  // of the file
	keep          int64  // bytes that a merge would keep
	pinned        int64  // the part of keep that only shadows records in older segments
	through       uint32 // the number of the last segment whose lines it holds, as after a merge of several
	activeAtMerge uint32 // the number of the segment that took appends when this one was merged; 0 if never merged
	excluded      bool   // it is damaged or precedes a damaged segment, and must not be merged
}

func (c candidate) garbage() int64 { return c.size - c.keep }

// isDirtierThan reports whether garbage is a larger share of c than of other.
func (c candidate) isDirtierThan(other candidate) bool {
	return c.garbage()*other.size > other.garbage()*c.size
}

// plan chooses the segments [from, to) to merge; the range is empty if no merge is due. A merge is due when garbage
// exceeds a share of the retained data and the total size exceeds budget. live is the live size of all segments, and
// largest limits the output.
//
// The merge starts from the segment with the highest garbage ratio. If the space is instead taken by pinned deletes,
// plan chooses the oldest segment that pins them, even if that has no garbage. Merging that segment removes the
// shadowed records, so that a later merge can free the deletes.
func plan(sealed []candidate, live, budget, largest int64) (from, to int) {
	best := -1
	garbage := int64(0)
	pinned := int64(0)
	kept := int64(0)
	for i, c := range sealed {
		kept += c.keep - c.pinned
		if c.excluded {
			continue
		}
		garbage += c.garbage()
		pinned += c.pinned
		if best < 0 || c.isDirtierThan(sealed[best]) {
			best = i
		}
	}

	// limit is the garbage that is always tolerated. The first case also requires the total size, which is garbage plus
	// kept plus pinned, to exceed the budget.
	limit := max(live, kept, largest) / garbageShare
	switch {
	case garbage > max(limit, budget-kept-pinned):
		return widen(sealed, best, largest)
	case pinned > limit:
		if i := oldestPinning(sealed); i >= 0 {
			return widen(sealed, i, largest)
		}
	}
	return 0, 0
}

// planFull is like plan for a full disk, where a single block is worth a merge. The merge keeps at most largest
// bytes, unless one segment alone keeps more.
func planFull(sealed []candidate, largest int64) (from, to int) {
	best := -1
	pinned := int64(0)
	for i, c := range sealed {
		if c.excluded {
			continue
		}
		pinned += c.pinned
		if c.garbage() >= diskBlock && (best < 0 || c.isDirtierThan(sealed[best])) {
			best = i
		}
	}

	if best < 0 && pinned >= diskBlock {
		best = oldestPinning(sealed)
	}
	if best < 0 {
		return 0, 0
	}
	return widen(sealed, best, largest)
}

// widen extends a merge of segment i to the neighbours that are at least a quarter garbage, or at most a quarter of
// largest in size. The output stays within largest.
func widen(sealed []candidate, i int, largest int64) (from, to int) {
	from = i
	to = i + 1
	kept := sealed[i].keep
	size := sealed[i].size

	worth := func(i int) bool {
		if i < 0 || i >= len(sealed) {
			return false
		}
		c := sealed[i]
		if c.excluded || kept+c.keep > largest || size+c.size > segment.MaxSize {
			return false
		}
		return c.garbage()*4 >= c.size || c.size*4 <= largest
	}
	take := func(i int) {
		kept += sealed[i].keep
		size += sealed[i].size
	}

	for {
		switch {
		case worth(to):
			take(to)
			to++
		case worth(from - 1):
			from--
			take(from)
		default:
			return from, to
		}
	}
}

// oldestPinning finds the first segment with pinned deletes, and returns the oldest segment that may hold a record
// which they shadow. It returns -1 if there is none, or if any such segment is excluded from merges.
func oldestPinning(sealed []candidate) int {
	first := slices.IndexFunc(sealed, func(c candidate) bool { return !c.excluded && c.pinned > 0 })
	oldest := -1
	for i := first - 1; i >= 0; i-- {
		switch {
		// A segment that was merged after those deletes were written has already lost the records that they shadow.
		case sealed[i].activeAtMerge > sealed[first].through:
		case sealed[i].excluded:
			return -1
		default:
			oldest = i
		}
	}
	return oldest
}

// garbageShare is the target ratio of live data to garbage.
const garbageShare = 4

// sizeBudget returns the directory size below which no merge is needed. bytes is the size of the live keys and values,
// live is the size of their lines, and largest is the size limit of a segment.
//
// The goal is a directory of less than 2.5 times bytes. The budget is only 1.75 times bytes, to leave room for the
// output of a merge. The lines of short records have so much overhead that they use up the budget, whereas long values
// leave space for garbage and let merges wait. The second term gives small stores some slack, by default 2 MiB, so that
// they do not merge constantly.
func sizeBudget(bytes, live, largest int64) int64 { return max(bytes*7/4, live+largest/32) }

// rotateAt returns the size at which a segment is sealed: a sixteenth of the live data, within bounds, so that a merge
// needs little extra space.
func rotateAt(live, largest int64) int64 {
	return max(min(live/16, largest), min(smallestSegment, largest))
}

// smallestSegment is the lower bound of [rotateAt], unless the size limit of a segment is lower.
const smallestSegment = 512 << 10

// firstShadowing returns the lowest segment number whose deletes may shadow a record in one of the older segments. A
// merge has removed the records that were deleted in segments before activeAtMerge, so only deletes from that segment
// on matter. For a segment that was never merged, activeAtMerge is 0, and all deletes matter.
func firstShadowing(older []candidate) uint32 {
	shadowsFrom := uint32(math.MaxUint32)
	for _, c := range older {
		shadowsFrom = min(shadowsFrom, c.activeAtMerge)
	}
	return shadowsFrom
}
