package index

import (
	"bytes"
	"cmp"
	"math"
	"slices"
	"sort"

	"dht/events"
	"dht/nodes/store/segment"
)

// HashPage collects one page of the live keys with a prefix, in the order of their places. The place of a key is its
// hash, [events.ScanPlace]. A HashPage works in short steps, between which the index may change.
//
// There are two ways to fill the page. [HashPage.Step] reads the index's hash table, which is ordered by place,
// beginning at From. That costs the same however many keys there are. If few keys have the prefix, [HashPage.StepByKey]
// is cheaper: it reads all of those keys in key order, and keeps the ones with the lowest places.
type HashPage struct {
	Prefix []byte
	From   uint32 // the lowest place that is still wanted; Step advances it
	Limit  int
	Filter events.Filter

	// Visible reports whether the record at a position in the log may be listed. A [segment.Place] is such a position,
	// and has nothing to do with the place of a key.
	Visible func(segment.Place) bool

	Examined int // entries so far

	keys  []placed
	upTo  uint32 // if it is not 0, later keys are not needed
	width int    // entries in the next window of the table

	skipped int  // keys that the filter has rejected
	isCut   bool // the page ends with the current window, because of Filter.MaxSkipped
}

type placed struct {
	place uint32
	events.KeyInfo
}

// IsRare reports whether so few keys have the prefix that [HashPage.StepByKey] is cheaper than [HashPage.Step]. It
// estimates their number from the index's sorted order of keys, which is stored in runs of up to maxRun keys. New keys
// join that order only when they are sorted in, so the caller must do that first.
func (h *HashPage) IsRare(x *Index) bool {
	// Sorted by key, those with the prefix are adjacent. Count the runs after the first that begin with it.
	first := x.order.seek(&x.arena, h.Prefix).run
	later := x.order.runs[min(first+1, len(x.order.runs)):]
	count := sort.Search(len(later), func(i int) bool { return !bytes.HasPrefix(x.entry(later[i][0]).key(), h.Prefix) })
	matches := int64(count) * maxRun * 3 / 4 // assuming that runs are 3/4 full

	// StepByKey examines all matches. Step examines about known/matches entries for each of the Limit keys that it
	// finds. Compare the two costs, both multiplied by matches.
	return matches*matches < int64(x.known)*int64(h.Limit)
}

// StepByKey examines the next keys with the prefix, in key order, beginning with the first key greater than after. The
// result says where the next call resumes.
func (h *HashPage) StepByKey(x *Index, after []byte) Page {
	start := h.Prefix
	if len(after) > 0 {
		start = successor(after)
	}
	return Page{At: x.walk(start, func(r Ref, e entry) bool {
		if !bytes.HasPrefix(e.key(), h.Prefix) {
			return false
		}
		h.skipped = 0 // in this order, a page cannot end early
		h.examine(x, r, cmp.Or(h.upTo, math.MaxUint32))
		// Bound the memory: keys after the first Limit+1 cannot be on the page. Let about twice as many collect before
		// dropping them, so that sorting is rare.
		if len(h.keys) > 2*h.Limit+16 {
			h.sort()
			h.upTo = h.keys[h.Limit].place
			h.keys = slices.DeleteFunc(h.keys, func(k placed) bool { return k.place > h.upTo })
		}
		return true
	})}
}

// Step examines the next window of the table, and reports whether the page needs another.
func (h *HashPage) Step(x *Index) (more bool) {
	var buf [64]Ref
	refs := buf[:0]
	// Begin with a little more than one page of entries, because some may not belong to the page. Double the window
	// each time, up to walkStep.
	h.width = min(max(2*h.width, h.Limit+h.Limit/4+4), walkStep)
	last := x.table.window(h.From, h.width, func(r Ref) { refs = append(refs, r) })
	x.arena.fetch(refs)
	for _, r := range refs {
		h.examine(x, r, last)
	}
	h.From = last + 1
	return last < math.MaxUint32 && len(h.keys) <= h.Limit && !h.isCut
}

// examine adds an entry if it belongs to the page, and its place is at most last.
func (h *HashPage) examine(x *Index, r Ref, last uint32) {
	h.Examined++
	e := x.entry(r)
	if !e.has(flagListed) || !bytes.HasPrefix(e.key(), h.Prefix) {
		return
	}

	matches := h.Filter.Match == nil || h.Filter.Match(e.key())
	endsPage := !matches && !h.isCut && h.skipped >= h.Filter.MaxSkipped
	if !matches && !endsPage {
		h.skipped++
		return
	}

	hash := events.ScanPlace(e.key())
	if h.From <= hash && hash <= last && h.Visible(e.place()) {
		h.keys = append(h.keys, placed{hash, x.info(r, e)})
		h.isCut = h.isCut || endsPage
	}
}

func (h *HashPage) sort() {
	slices.SortFunc(h.keys, func(a, b placed) int {
		if a.place != b.place {
			return cmp.Compare(a.place, b.place)
		}
		return bytes.Compare(a.Key, b.Key)
	})
}

// Keys returns the page, which has more than Limit keys only to keep those of one place together. more reports whether
// others may follow.
func (h *HashPage) Keys() (keys []events.KeyInfo, more bool) {
	h.sort()
	keys = make([]events.KeyInfo, len(h.keys))
	for i := range h.keys {
		keys[i] = h.keys[i].KeyInfo
	}
	keys, more = events.CutScan(keys, h.Limit)
	// Step stops once it has more than Limit keys. If the surplus shares the last place, CutScan cuts nothing, but the
	// rest of the table is still unread.
	return keys, more || len(keys) > h.Limit || h.isCut
}
