package coordinator

import (
	"bytes"
	"slices"

	"dht/events"
	"dht/nodes"
)

// maxReusedValue is the longest value that a batch keeps to answer later gets of the same key.
const maxReusedValue = 4 << 10

// lateRead is the outcome of a get that took more than its first answers. It may be newer than the first answers to the
// gets behind it.
type lateRead struct {
	item     int
	answer   events.Answer
	hasValue bool // the answer has the value
}

// monotonic returns the outcome of get i, which is a, unless an earlier get of its key has returned something newer.
func (b *Batch) monotonic(i int, a events.Answer, late bool) (_ events.Answer, err error) {
	r := &b.items[i].req
	if earlier, ok := b.lateReads[string(r.Key)]; ok && earlier.item < i && isOlder(&a, &earlier.answer) {
		switch {
		case earlier.hasValue && !a.Version.IsZero(): // no version may also mean a delete that is forgotten
			if a = earlier.answer; r.Head {
				a.Value, a.Bytes = nil, int64(len(a.Value))
			}
			return a, nil
		case !b.followedBy(i, func(q *batchItem) bool { return q.op != events.OpGet }):
			if a, err = b.resubmit(i); err != nil {
				return a, err
			}
			late = true
		}
	}
	if late && i+1 < len(b.items) {
		kept := lateRead{item: i, answer: a, hasValue: !r.Head && len(a.Value) <= maxReusedValue}
		if !kept.hasValue {
			kept.answer.Value = nil
		}
		if b.lateReads == nil {
			b.lateReads = map[string]lateRead{}
		}
		b.lateReads[string(r.Key)] = kept
	}
	return a, nil
}

// isOlder reports whether a get has read an earlier state than another. An expired value keeps its version.
func isOlder(a, other *events.Answer) bool {
	order := a.Version.Compare(other.Version)
	return order < 0 || order == 0 && a.Status == events.StatusFound && other.Status != events.StatusFound
}

// resolveLeftoverIntent resolves the intent that question i has met, if that is left from a map with several copies: no coordinator
// waits for it any more. It reports whether the question can be asked again without overtaking or being overtaken.
func (b *Batch) resolveLeftoverIntent(i int, err error) bool {
	q := &b.items[i]
	if !nodes.IsLocked(err) || !q.owned || b.roster.m.Copies() > 1 {
		return false
	}
	resolved := make(chan struct{}, 1)
	rawKeys{b.coord, events.LevelQuorum}.resolve(q.req.Key, func(error) { resolved <- struct{}{} })
	b.coord.Await(resolved, 0)
	return len(q.req.Other) == 0 && !b.followedBy(i, func(later *batchItem) bool { return !b.wasLocked(later) })
}

// wasLocked reports whether all nodes that were asked have refused a question because of an intent.
func (b *Batch) wasLocked(q *batchItem) bool {
	return !slices.ContainsFunc(b.slots[q.first:q.first+q.n], func(at slot) bool {
		a, err := at.answer()
		return err != nil || !nodes.IsLocked(a.Err())
	})
}

// followedBy reports whether match is true of a question behind i that may be about the same key.
func (b *Batch) followedBy(i int, match func(*batchItem) bool) bool {
	key := b.items[i].req.Key
	for j := i + 1; j < len(b.items); j++ {
		q := &b.items[j]
		forwarded := len(q.req.Key) == 0
		if q.n > 0 && (forwarded || bytes.Equal(q.req.Key, key) || bytes.Equal(q.req.Other, key)) && match(q) {
			return true
		}
	}
	return false
}

// resubmit sends question i once more, and returns its outcome.
func (b *Batch) resubmit(i int) (events.Answer, error) {
	b.clearKeys()
	b.dispatch(i)
	b.Wait()
	b.clearKeys()
	return b.outcomeByAnyMap(i)
}
