package coordinator

import (
	"dht/events"
)

// This file keeps the gets of one key in a pipeline monotonic. Two such gets are sent together. If the owners' first
// answers do not decide the first get, it takes further messages, and is called repeated. It may then return a newer
// value than the second get, which was decided by its first answers. The client would see time run backward. So the
// second get reuses the outcome of the first, or is sent again.

// maxReusedValue is the longest value that a batch keeps to answer later gets of the same key.
const maxReusedValue = 4 << 10

// repeatedGet is the outcome of a repeated get. item is the get's index in the batch, and hasValue says whether answer
// includes the value.
type repeatedGet struct {
	item     int
	answer   events.Answer
	hasValue bool
}

// monotonic returns the outcome of get i, which is a, unless an earlier get of its key has returned something newer.
// repeated says whether get i is itself a repeated get. Its outcome is then kept for the gets that follow.
func (b *Batch) monotonic(i int, a events.Answer, repeated bool) (_ events.Answer, err error) {
	r := &b.items[i].req
	if earlier, ok := b.repeatedGets[string(r.Key)]; ok && earlier.item < i && isOlder(&a, &earlier.answer) {
		// Reuse the earlier outcome if its value was kept, or else read again. Reading again is ruled out if a later
		// item of the batch writes the key, because the get could see that write. The get then keeps its own answer.
		switch {
		case earlier.hasValue && !a.Version.IsZero(): // no version may also mean a delete whose tombstone is purged
			a = earlier.answer
			if r.Head {
				a.Bytes = int64(len(a.Value))
				a.Value = nil
			}
			return a, nil
		case !b.followedBy(i, func(q *batchItem) bool { return q.op != events.OpGet }):
			if a, err = b.resubmit(i); err != nil {
				return a, err
			}
			repeated = true
		}
	}

	if repeated && i+1 < len(b.items) {
		kept := repeatedGet{item: i, answer: a, hasValue: !r.Head && len(a.Value) <= maxReusedValue}
		if !kept.hasValue {
			kept.answer.Value = nil
		}
		if b.repeatedGets == nil {
			b.repeatedGets = map[string]repeatedGet{}
		}
		b.repeatedGets[string(r.Key)] = kept
	}
	return a, nil
}

// isOlder reports whether a get has read an earlier state than another. An expired value keeps its version.
func isOlder(a, other *events.Answer) bool {
	if order := a.Version.Compare(other.Version); order != 0 {
		return order < 0
	}
	return a.Status == events.StatusFound && other.Status != events.StatusFound
}
