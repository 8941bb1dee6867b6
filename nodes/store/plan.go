package store

import (
	"math"
	"slices"

	"dht/events"
	"dht/nodes/store/index"
	"dht/nodes/store/segment"
)

// This file chooses the segments that a merge rewrites without their obsolete lines. Only sealed segments are merged,
// which are those that the journal no longer appends to. Garbage is the bytes that a merge would free.
//
// A delete is either a tombstone or a dropped line, which removes a key without a tombstone. A delete shadows the older
// records of its key, which a restart would otherwise bring back. The delete is pinned, and cannot be freed, while an
// older segment may still hold such a record. Merging that older segment unpins it.
//
// For example, segment 2 was merged while segment 7 was active. That merge has removed the records that were deleted in
// segments 3 to 6. So only the deletes from segment 7 on can shadow a record of segment 2.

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

// candidates describes the sealed segments for the planner, and returns the live bytes of all segments. The journal's
// mu must be held.
func (f *files) candidates() (sealed []candidate, live int64) {
	horizon := f.journal.Horizon()
	shadowsFrom := noSegment // the first segment whose deletes may shadow a record before s
	last := len(f.segments) - 1

	for _, s := range f.segments[:last] {
		u := f.journal.index.UsageOf(s.ID)
		live += u.Live
		c := candidateOf(s, u, shadowsFrom, horizon)
		// A segment is not merged if it is damaged, or if damage follows it: a lost line may have superseded its
		// records.
		c.excluded = s.Bad || s.Number <= f.damageEnd.segment
		sealed = append(sealed, c)
		shadowsFrom = min(shadowsFrom, c.activeAtMerge)
	}
	return sealed, live + f.journal.index.UsageOf(f.segments[last].ID).Live
}

// candidateOf estimates what a merge would keep of s. Other nodes may still need the tombstones that are newer than
// horizon. The index knows only the total size of a segment's tombstones, so all of them are taken to be as new as the
// segment's newest record.
func candidateOf(s *segment.Segment, u index.Usage, shadowsFrom uint32, horizon events.Version) candidate {
	c := candidate{size: s.End, through: s.Through, activeAtMerge: s.At}

	var neededByOthers int64 // of the tombstones, whose size is u.Dead
	if s.Newest.Compare(horizon) > 0 {
		neededByOthers = u.Dead
	}

	// The remaining tombstones, and the dropped lines, stay only if they may shadow a record.
	if mayShadow := s.Through >= shadowsFrom; mayShadow {
		c.pinned = (u.Dead - neededByOthers) + s.Dropped
	}

	c.keep = min(headerAndSeal+u.Live+neededByOthers+c.pinned, c.size)
	return c
}

// headerAndSeal is the maximum size of a merged segment's first and last lines. They are not garbage, since a merge
// rewrites them.
const headerAndSeal = 256

// plan chooses the segments [from, to) to merge; the range is empty if no merge is due. A merge is due when garbage
// exceeds a share of the retained data and the total size exceeds budget. live is the live size of all segments, and
// maxSegment limits the output.
//
// The merge starts from the segment with the highest garbage ratio. If the space is instead taken by pinned deletes,
// plan chooses the oldest segment that pins them, even if that has no garbage. Merging that segment removes the
// shadowed records, so that a later merge can free the deletes.
func plan(sealed []candidate, live, budget, maxSegment int64) (from, to int) {
	best := -1
	var garbage, pinned, retained int64 // retained is what must stay even if nothing is pinned
	for i, c := range sealed {
		retained += c.keep - c.pinned
		// No merge can free anything in an excluded segment.
		if c.excluded {
			continue
		}
		garbage += c.garbage()
		pinned += c.pinned
		if best < 0 || c.isDirtierThan(sealed[best]) {
			best = i
		}
	}

	// The data is measured twice: live includes the active segment, and retained the tombstones that must
	// stay. However little is retained, a share of one segment is tolerated.
	tolerated := max(live, retained, maxSegment) / garbageShare
	total := garbage + pinned + retained
	switch {
	case garbage > tolerated && total > budget:
		return widen(sealed, best, maxSegment)
	case pinned > tolerated:
		if i := oldestPinning(sealed); i >= 0 {
			return widen(sealed, i, maxSegment)
		}
	}
	return 0, 0
}

// planFull is like plan for a full disk, where a single block is worth a merge. The merge keeps at most maxSegment
// bytes, unless one segment alone keeps more.
func planFull(sealed []candidate, maxSegment int64) (from, to int) {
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
	return widen(sealed, best, maxSegment)
}

// widen extends a merge of segment i to the neighbours that are at least a quarter garbage, or at most a quarter of
// maxSegment in size. The output stays within maxSegment.
func widen(sealed []candidate, i int, maxSegment int64) (from, to int) {
	from, to = i, i+1
	kept := sealed[i].keep
	size := sealed[i].size

	worthAdding := func(i int) bool {
		if i < 0 || i >= len(sealed) {
			return false
		}
		c := sealed[i]
		if c.excluded || kept+c.keep > maxSegment || size+c.size > segment.MaxSize {
			return false
		}
		return c.garbage()*4 >= c.size || c.size*4 <= maxSegment
	}

	for {
		next := to // prefer the newer neighbour
		if !worthAdding(next) {
			next = from - 1
		}
		if !worthAdding(next) {
			return from, to
		}
		kept += sealed[next].keep
		size += sealed[next].size
		from, to = min(from, next), max(to, next+1)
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
// live is the size of their lines, and maxSegment is the size limit of a segment.
//
// The goal is a directory of less than 2.5 times bytes. The first term is only 1.75 times bytes, to leave room for the
// output of a merge. The second term allows some slack above the live lines, so that a small store does not merge
// constantly.
func sizeBudget(bytes, live, maxSegment int64) int64 { return max(bytes*7/4, live+maxSegment/32) }

// rotateAt returns the size at which a segment is sealed: a sixteenth of the live data, within bounds, so that a merge
// needs little extra space.
func rotateAt(live, maxSegment int64) int64 {
	return max(min(live/16, maxSegment), min(smallestSegment, maxSegment))
}

// smallestSegment is the lower bound of [rotateAt], unless the size limit of a segment is lower.
const smallestSegment = 512 << 10

// noSegment is higher than the number of any segment.
const noSegment uint32 = math.MaxUint32

// firstShadowing returns the lowest segment number whose deletes may shadow a record in one of the older segments. A
// merge has removed the records that were deleted in segments before activeAtMerge, so only deletes from that segment
// on matter. For a segment that was never merged, activeAtMerge is 0, and all deletes matter.
func firstShadowing(older []candidate) uint32 {
	shadowsFrom := noSegment
	for _, c := range older {
		shadowsFrom = min(shadowsFrom, c.activeAtMerge)
	}
	return shadowsFrom
}
