package coordinator

import (
	"bytes"
	"errors"
	"fmt"
	"hash/maphash"
	"slices"
	"sync/atomic"
	"time"

	"dht/events"
	"dht/nodes"
)

// Outcome is what the owners' answers to question i amount to, asking more where
// they make that necessary. Errors wrap an [events.Code]; that a key is absent is
// none. The answer is the one that the outcome rests on, that of an error too.
func (b *Batch) Outcome(i int) (events.Answer, error) {
	q := &b.items[i]
	if a := b.firstOutcome(q); a != nil && !q.late && len(b.lateReads) == 0 { // and mostly that is all
		return *a, nil
	}
	late := q.late || b.firstOutcome(q) == nil
	a, err := b.outcomeByAnyMap(i)
	if err != nil && b.resolveLeftoverIntent(i, err) {
		a, err = b.resubmit(i)
	}
	if err != nil || !b.items[i].isGet() {
		return a, err
	}
	return b.monotonic(i, a, late)
}

// outcomeByAnyMap asks again while question i is refused for its map.
func (b *Batch) outcomeByAnyMap(i int) (events.Answer, error) {
	a, err := b.outcome(i)
	for err != nil && (isRefusal(err) || b.isUnsent(&b.items[i])) && b.retryWithNewMap(i) {
		a, err = b.outcome(i)
	}
	return a, err
}

func (b *Batch) outcome(i int) (events.Answer, error) {
	q := &b.items[i]
	if b.valueOmitted(q) {
		if err := b.refetch(q); err != nil {
			return events.Answer{}, err
		}
	}
	if a := b.firstOutcome(q); a != nil {
		return *a, nil
	}
	if q.decision == nil {
		b.decide(b.undecided(i))
	}
	d := q.decision
	q.decision = nil // it may hold a long value
	return d.answer, d.err
}

// firstOutcome is the outcome if the first answers are enough for it, else nil.
func (b *Batch) firstOutcome(q *batchItem) *events.Answer {
	if q.need > 1 {
		return b.agreed(q)
	}
	if at := b.slots[q.first]; q.n == 1 && at.group.err == nil && isFinal(&at.group.answers[at.index]) {
		return &at.group.answers[at.index]
	}
	return nil
}

// isFinal reports whether the only owner's answer is the outcome.
func isFinal(a *events.Answer) bool {
	switch a.Status {
	case events.StatusFound, events.StatusStored, events.StatusDeleted, events.StatusUnchanged, events.StatusAbsent:
		return len(a.AlsoAsk) == 0
	}
	return false
}

// decision is an outcome that has taken more than the first answers.
type decision struct {
	answer events.Answer
	err    error
}

// undecided is question i, and the gets right behind a get that need a decision too, as far as there is room for their
// values. What has hit one get has mostly hit many, and each would take its own round trips.
func (b *Batch) undecided(i int) []*batchItem {
	together := []*batchItem{&b.items[i]}
	for ; i+1 < len(b.items) && b.items[i].isGet() && b.items[i+1].isGet(); i++ {
		q := &b.items[i+1]
		if q.decision != nil || b.valueOmitted(q) || b.firstOutcome(q) != nil {
			continue
		}
		if !b.reserveAhead(len(together)) {
			break
		}
		together = append(together, q)
	}
	return together
}

// isGet reports whether q is a get that its owners have been asked.
func (q *batchItem) isGet() bool { return q.op == events.OpGet && q.owned && q.n > 0 }

// decide lets the engine find out what the answers to some questions amount to.
func (b *Batch) decide(questions []*batchItem) {
	var left atomic.Int32
	left.Store(int32(len(questions)))
	done := make(chan struct{}, 1)
	for _, q := range questions {
		b.escalate(q, func(a events.Answer, err error) {
			if q.decision = (&decision{a, err}); left.Add(-1) == 0 {
				done <- struct{}{}
			}
		})
	}
	b.coord.Await(done, 0)
}

// escalate gives the engine a question with its first answers.
func (b *Batch) escalate(q *batchItem, reply func(events.Answer, error)) {
	p := b.coord.newPending(q.op, q.req, 0, reply)
	p.noRetry, p.m, p.need, p.missing = true, b.roster.m, q.need, q.n
	asked := b.slots[q.first : q.first+q.n]
	for _, at := range asked {
		p.owners = append(p.owners, at.group.node.name)
	}
	if q.need > 0 {
		for _, name := range b.coord.coordinators(p.m, q.req.Key) {
			if !slices.Contains(p.owners, name) { // it can take the place of who is silent
				p.owners = append(p.owners, name)
			}
		}
	}
	for _, at := range asked {
		answer, failed := at.answer()
		p.handleAnswer(nodeAnswer{at.group.node.name, answer, failed})
	}
}

// Failure is why what question i waits for has failed, see [Batch.Await].
func (b *Batch) Failure(i int) error {
	q := &b.items[i]
	if g := b.slots[q.first].group; g.err != nil {
		return NoAnswerError(g.node.name, q.op, g.err)
	}
	return nil
}

// Answers are all answers in the message that answers question i.
func (b *Batch) Answers(i int) []events.Answer { return b.slots[b.items[i].first].group.answers }

// LocalAnswers are this node's answers to the n questions of one message, from first
// on, see [Batch.SubmitLocal]. To gets they have room for so many bytes of values as the
// message says, or any one value.
func (b *Batch) LocalAnswers(first, n int) ([]events.Answer, error) {
	q := &b.items[first]
	if n == 1 && !b.valueOmitted(q) {
		at := b.slots[q.first]
		return at.group.answers[at.index : at.index+1], nil
	}
	room := budgetUnit
	if limit := q.req.Limit; limit > 0 {
		room = min(room, limit)
	}
	answers := make([]events.Answer, n)
	for i := range answers {
		a, err := b.localAnswer(&b.items[first+i], room)
		if err != nil {
			return nil, err
		}
		if q.op == events.OpGet {
			room -= len(a.Value)
		}
		answers[i] = a
	}
	return answers, nil
}

// localAnswer is one of them, with a value of that size at most.
func (b *Batch) localAnswer(q *batchItem, room int) (events.Answer, error) {
	at := &b.slots[q.first]
	if b.valueOmitted(q) && at.group.answers[at.index].Bytes <= int64(room) {
		if err := b.refetch(q); err != nil {
			return events.Answer{}, err
		}
	}
	a, err := at.answer()
	if size := len(a.Value); err == nil && q.op == events.OpGet && size > room {
		a = b.coord.Node.Refuse(fmt.Errorf("%w: the answers to this message exceed %d bytes: "+
			"ask for fewer keys at a time", events.ErrTooLarge, budgetUnit))
		a.Bytes = int64(size)
	}
	return a, err
}

// A batch goes by one cluster map. A node that follows a newer one by now refuses what it
// is asked, and has done nothing of it: that is asked again, by the newer map, as soon as
// this node follows that, too. While a change of the map is under way a node may refuse one
// thing and do the next one; so a key is not asked for before all that was asked about it
// earlier has its outcome.

const (
	minMapRetry = 2 * time.Millisecond // for whether what was refused may be done by now
	maxMapRetry = 64 * time.Millisecond
)

// retryWithNewMap asks once more for question i, which was refused for its map, and for what was
// refused behind it, as far as that may go together. It reports false when there is no time
// left for that.
func (b *Batch) retryWithNewMap(i int) bool {
	if !b.items[i].owned || !b.waitBeforeRetry(i) {
		return false
	}
	b.useRoster(b.coord.roster())
	b.clearKeys()
	b.dispatch(i)
	for j := i + 1; j < len(b.items); j++ {
		q := &b.items[j]
		if !b.isRetryable(q) {
			continue
		}
		if b.conflicts(maphash.Bytes(hashSeed, q.req.Key), q.op != events.OpGet) {
			break // it has its turn when the others have their outcomes
		}
		q.late = true
		b.dispatch(j)
	}
	b.Wait()
	b.clearKeys()
	return true
}

// isRefusal reports whether a node has refused something for its map, and that may change.
func isRefusal(err error) bool {
	none := (*NoAnswer)(nil)
	return events.CodeOf(err) == events.ErrStaleMap && !errors.As(err, &none)
}

// isUnsent reports whether a write has not reached the node that was to coordinate it, and another
// one can.
func (b *Batch) isUnsent(q *batchItem) bool {
	if q.req.To == "" {
		return false
	}
	none := (*NoAnswer)(nil)
	return errors.As(b.slots[q.first].group.err, &none) && !none.Sent &&
		b.coord.coordinators(b.roster.m, q.req.Key)[0] != q.req.To
}

// waitBeforeRetry waits a moment where question i was refused by the map that is in force here:
// another node has yet to follow it, or this one a newer one.
func (b *Batch) waitBeforeRetry(i int) bool {
	changed := b.coord.Node.MapChanged()
	if b.items[i].req.Map != b.coord.Node.Members().View().Map.ID() {
		return true
	}
	clock := b.coord.Node.Clock
	if b.mapRetries == 0 {
		b.mapRetryUntil = clock.Now().Add(b.coord.Timeout)
	}
	b.coord.Await(changed, min(minMapRetry<<min(b.mapRetries, 8), maxMapRetry))
	b.mapRetries++
	return b.coord.Context.Err() == nil && clock.Now().Before(b.mapRetryUntil)
}

// isRetryable reports whether a question was refused for its map, by all that were to do it, or never sent.
func (b *Batch) isRetryable(q *batchItem) bool {
	some, all := false, true
	for _, at := range b.slots[q.first : q.first+q.n] {
		stale := at.index < len(at.group.answers) && at.group.answers[at.index].Status == events.StatusStaleMap
		some, all = some || stale, all && stale
	}
	return q.owned && some && (all || q.op == events.OpGet) || b.isUnsent(q)
}

// mustSerialize reports whether what was asked about a key has to have its outcome first, while the
// map changes: nodes that are behind refuse anything, and owners what others may still have.
func (b *Batch) mustSerialize(key []byte, hash uint64, write bool) bool {
	view := b.coord.Node.Members().View()
	return b.conflicts(hash, write) && (len(view.Behind) > 0 || len(view.Before(key)) > 0)
}

// conflicts reports whether a key was asked for already, and one of the two writes it.
func (b *Batch) conflicts(hash uint64, write bool) bool {
	for i := range b.keys {
		if t := &b.keys[i]; t.hash == hash && (write || t.write) {
			return true
		}
	}
	return false
}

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

// nodeTimeout is a node that has not answered reads, or writes, in time.
type nodeTimeout struct {
	node   *node
	writes bool
	brief  bool // only in the time after which others are asked
}

// canFailOver reports whether others can be asked instead of who has not answered yet.
func (g *group) canFailOver() bool {
	return g.op == events.OpGet && !g.sent.IsZero() && !g.required && !g.closed.Load()
}

// hedgeDelay is how long nodes may take before others are asked; 0: there are none.
func (b *Batch) hedgeDelay() (longest time.Duration) {
	if b.coord.Context.Err() != nil {
		return 0
	}
	for _, g := range b.used {
		if g.canFailOver() {
			longest = max(longest, g.node.hedgeDelay())
		}
	}
	return longest
}

// abandonLate waits no longer for nodes that have had their time where others can be asked.
func (b *Batch) abandonLate() {
	if b.outstanding.Load() == 0 {
		return
	}
	now := b.coord.Node.Clock.Now()
	for _, g := range b.used {
		waited := now.Sub(g.sent)
		isLate := g.canFailOver() && waited >= g.node.hedgeDelay()
		if !isLate || !b.canDoWithout(g, waited) || !g.closed.CompareAndSwap(false, true) {
			continue
		}
		g.err, g.abandoned = &NoAnswer{Sent: true, Overdue: true, Cause: errUnresponsive}, true
		g.node.markUnresponsive(slow)
		b.failed.Store(true)
		b.outstanding.Add(-1)
	}
}

// canDoWithout reports whether the gets that were put to a group can be answered without it, for which they have
// waited so long. Where each rule acts alone that takes another owner which has the value.
func (b *Batch) canDoWithout(g *group, waited time.Duration) bool {
	for i := range b.items {
		q := &b.items[i]
		asked, found := false, q.need > 0
		for _, at := range b.slots[q.first : q.first+q.n] {
			asked = asked || at.group == g
			found = found || waited >= everyMatchHedgeDelay && at.group != g && at.group.hasValue(at.index)
		}
		if asked && !found {
			return false
		}
	}
	return true
}

// hasValue reports whether an answer gives a value.
func (g *group) hasValue(i int) bool {
	return g.answered.Load() && g.err == nil && g.answers[i].Status == events.StatusFound
}

// recordTimeouts remembers which nodes did not answer reads, or writes, in time: what
// came together does not wait for them again.
func (b *Batch) recordTimeouts() {
	if !b.failed.Swap(false) {
		return
	}
	for _, g := range b.used {
		if none := (*NoAnswer)(nil); errors.As(g.err, &none) && none.Overdue && !b.timedOut(g) {
			b.timeouts = append(b.timeouts, nodeTimeout{g.node, g.op.Writes(), g.abandoned})
		}
	}
}

// isDown reports whether it is in vain to ask a node. One that has just refused may be back.
func (c *Coordinator) isDown(name string) bool {
	members, now := c.Node.Members(), c.Node.Clock.Now()
	return !members.Up(name, now) && !members.Refuses(name, now)
}

// timedOut reports whether it is in vain to ask for what a group holds. Where nobody else can be asked a node has
// all its time first.
func (b *Batch) timedOut(g *group) bool {
	return slices.ContainsFunc(b.timeouts, func(o nodeTimeout) bool {
		return o.node == g.node && o.writes == g.op.Writes() && !(o.brief && g.required)
	})
}

// RetryUnresponsive waits again for nodes that did not answer in time.
func (b *Batch) RetryUnresponsive() { b.timeouts = b.timeouts[:0] }
