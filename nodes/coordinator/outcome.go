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
	"dht/events/backoff"
	"dht/nodes"
)

// Outcome returns the result of item i, sending further requests if the first answers do not decide it. Errors wrap an
// [events.Code]. An absent key is not an error. The answer is the one on which the outcome rests, also with an error.
func (b *Batch) Outcome(i int) (events.Answer, error) {
	q := &b.items[i]
	if a := b.firstOutcome(q); a != nil && !q.late && len(b.lateReads) == 0 { // the common case
		return *a, nil
	}
	late := q.late || b.firstOutcome(q) == nil
	a, err := b.outcomeByAnyMap(i)
	if err != nil && b.resolveLeftoverIntent(i, err) {
		a, err = b.resubmit(i)
	}
	if err != nil {
		a, err = b.redirect(i, a, err)
	}
	if err != nil || !b.items[i].isGet() {
		return a, err
	}
	return b.monotonic(i, a, late)
}

// outcomeByAnyMap retries item i while nodes refuse it for a stale map.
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

// firstOutcome returns the outcome if the first answers decide it, and otherwise nil.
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

// decision is an outcome that took more than the first answers.
type decision struct {
	answer events.Answer
	err    error
}

// undecided returns item i and, if that is a get, the undecided gets that directly follow it, as far as the budget
// allows. What delays one get usually delays many, and deciding them together saves round trips.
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

// isGet reports whether q is a get that was sent to its owners.
func (q *batchItem) isGet() bool { return q.op == events.OpGet && q.owned && q.n > 0 }

// decide completes some items concurrently, and waits for their decisions.
func (b *Batch) decide(questions []*batchItem) {
	var left atomic.Int32
	left.Store(int32(len(questions)))
	done := make(chan struct{}, 1)
	for _, q := range questions {
		b.escalate(q, func(a events.Answer, err error) {
			q.decision = (&decision{a, err})
			if left.Add(-1) == 0 {
				done <- struct{}{}
			}
		})
	}
	b.coord.Await(done, 0)
}

// escalate continues an item as a pending request, starting from its first answers.
func (b *Batch) escalate(q *batchItem, reply func(events.Answer, error)) {
	p := b.coord.newPending(q.op, q.req, 0, reply)
	p.noRetry = true
	p.m = b.roster.m
	p.need = q.need
	p.missing = q.n
	asked := b.slots[q.first : q.first+q.n]
	for _, at := range asked {
		p.owners = append(p.owners, at.group.node.name)
		if sent := at.group.sent; !sent.IsZero() && sent.Before(p.begun) {
			p.begun = sent
		}
	}
	if q.need > 0 {
		for _, name := range b.coord.coordinators(p.m, q.req.Key) {
			if !slices.Contains(p.owners, name) { // it can replace an unresponsive owner
				p.owners = append(p.owners, name)
			}
		}
	}
	for _, at := range asked {
		answer, failed := at.answer()
		p.handleAnswer(nodeAnswer{at.group.node.name, answer, failed})
	}
}

// Failure returns the error of an item that was added by [Batch.Await].
func (b *Batch) Failure(i int) error {
	q := &b.items[i]
	if g := b.slots[q.first].group; g.err != nil {
		return NoAnswerError(g.node.name, q.op, g.err)
	}
	return nil
}

// Answers returns all answers of the message that contains item i.
func (b *Batch) Answers(i int) []events.Answer { return b.slots[b.items[i].first].group.answers }

// LocalAnswers returns the answers to the n items from first on, which [Batch.SubmitLocal] has added. The values of
// gets are limited to the size that the message names, or to that of the largest value.
func (b *Batch) LocalAnswers(first, n int) ([]events.Answer, error) {
	q := &b.items[first]
	if n == 1 && !b.valueOmitted(q) {
		at := b.slots[q.first]
		return at.group.answers[at.index : at.index+1], nil
	}
	space := budgetUnit
	if limit := q.req.Limit; limit > 0 {
		space = min(space, limit)
	}
	answers := make([]events.Answer, n)
	for i := range answers {
		a, err := b.localAnswer(&b.items[first+i], space)
		if err != nil {
			return nil, err
		}
		if q.op == events.OpGet {
			space -= len(a.Value)
		}
		answers[i] = a
	}
	return answers, nil
}

// localAnswer returns the answer to one such item. A value longer than space is refused.
func (b *Batch) localAnswer(q *batchItem, space int) (events.Answer, error) {
	at := &b.slots[q.first]
	if b.valueOmitted(q) && at.group.answers[at.index].Bytes <= int64(space) {
		if err := b.refetch(q); err != nil {
			return events.Answer{}, err
		}
	}
	a, err := at.answer()
	if size := len(a.Value); err == nil && q.op == events.OpGet && size > space {
		a = b.coord.Node.Refuse(fmt.Errorf("%w: the answers to this message exceed %d bytes: "+
			"ask for fewer keys at a time", events.ErrTooLarge, budgetUnit))
		a.Bytes = int64(size)
	}
	return a, err
}

// A batch uses one cluster map. A node that has a newer one refuses its requests without effect, and the batch retries
// them once the local node has adopted that map too. During a map change a node may refuse one request and execute the
// next, so a request waits for the outcomes of all earlier ones for its key.

const (
	minMapRetry = 2 * time.Millisecond // pause before the first retry
	maxMapRetry = 64 * time.Millisecond
)

// retryWithNewMap sends item i again, which was refused for its map, together with the refused items after it that do
// not conflict. It reports false if time has run out.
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
			break // it is retried after the others have their outcomes
		}
		q.late = true
		b.dispatch(j)
	}
	b.Wait()
	b.clearKeys()
	return true
}

// isRefusal reports whether err is a node's refusal for a stale map, which a retry may cure.
func isRefusal(err error) bool {
	none := (*NoAnswer)(nil)
	return events.CodeOf(err) == events.ErrStaleMap && !errors.As(err, &none)
}

// isUnsent reports whether a write never reached its coordinator, and another owner is now preferred.
func (b *Batch) isUnsent(q *batchItem) bool {
	if q.req.To == "" {
		return false
	}
	return wasNotSent(b.slots[q.first].group.err) && b.coord.coordinators(b.roster.m, q.req.Key)[0] != q.req.To
}

// waitBeforeRetry backs off if item i was refused under the map that is still current here, so that either node can
// catch up. It reports whether there is time for a retry.
func (b *Batch) waitBeforeRetry(i int) bool {
	changed := b.coord.Node.MapChanged()
	if b.items[i].req.Map != b.coord.Node.Members().View().Map.ID() {
		return true
	}
	clock := b.coord.Node.Clock
	if b.mapRetries == 0 {
		b.mapRetryUntil = clock.Now().Add(b.coord.DefaultTimeout())
	}
	b.coord.Await(changed, backoff.Delay(minMapRetry, maxMapRetry, b.mapRetries))
	b.mapRetries++
	return b.coord.Context.Err() == nil && clock.Now().Before(b.mapRetryUntil)
}

// isRetryable reports whether an item was never sent, or was refused for its map without effect.
func (b *Batch) isRetryable(q *batchItem) bool {
	some := false
	all := true
	for _, at := range b.slots[q.first : q.first+q.n] {
		stale := at.index < len(at.group.answers) && at.group.answers[at.index].Status == events.StatusStaleMap
		some = some || stale
		all = all && stale
	}
	refused := q.owned && some && (all || q.op == events.OpGet)
	return refused || b.isUnsent(q)
}

// mustSerialize reports whether a request has to wait for earlier ones for its key because the map is changing: a node
// that lags refuses anything, and an owner refuses keys that an earlier owner may still hold.
func (b *Batch) mustSerialize(key []byte, hash uint64, write bool) bool {
	view := b.coord.Node.Members().View()
	return b.conflicts(hash, write) && (len(view.Behind) > 0 || len(view.Before(key)) > 0)
}

// conflicts reports whether an earlier item has the same key, and one of the two is a write.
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

// lateRead is the outcome of a get that took more than its first answers. It may be newer than the first answers to
// later gets.
type lateRead struct {
	item     int
	answer   events.Answer
	hasValue bool
}

// monotonic returns the outcome of get i, which is a, unless an earlier get of its key has returned something newer.
func (b *Batch) monotonic(i int, a events.Answer, late bool) (_ events.Answer, err error) {
	r := &b.items[i].req
	if earlier, ok := b.lateReads[string(r.Key)]; ok && earlier.item < i && isOlder(&a, &earlier.answer) {
		switch {
		case earlier.hasValue && !a.Version.IsZero(): // no version may also mean a delete that is forgotten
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
	if order := a.Version.Compare(other.Version); order != 0 {
		return order < 0
	}
	return a.Status == events.StatusFound && other.Status != events.StatusFound
}

// resolveLeftoverIntent resolves the intent that item i has met, if it is left from a map with several copies, so that
// no coordinator waits for it. It reports whether the item can be sent again without being reordered.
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

// wasLocked reports whether every node refused an item because of an intent.
func (b *Batch) wasLocked(q *batchItem) bool {
	return !slices.ContainsFunc(b.slots[q.first:q.first+q.n], func(at slot) bool {
		a, err := at.answer()
		return err != nil || !nodes.IsLocked(a.Err())
	})
}

// followedBy reports whether match is true of an item after i that may have the same key.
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

// resubmit sends item i again and returns its outcome.
func (b *Batch) resubmit(i int) (events.Answer, error) {
	b.clearKeys()
	b.dispatch(i)
	b.Wait()
	b.clearKeys()
	return b.outcomeByAnyMap(i)
}

// nodeTimeout records that a node has not answered reads, or writes, in time.
type nodeTimeout struct {
	node   *node
	writes bool
	brief  bool // it has only exceeded its hedge delay
}

// canFailOver reports whether g is an unanswered get that other owners can serve.
func (g *group) canFailOver() bool {
	return g.op == events.OpGet && g.remote && !g.required && !g.closed.Load()
}

// hedgeDelay returns how long to wait before trying other owners, or 0 if no group can fail over.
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

// abandonLate gives up the groups that have exceeded their hedge delay and can fail over.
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
		g.err = &NoAnswer{Sent: true, Overdue: true, Cause: errUnresponsive}
		g.abandoned = true
		g.node.markUnresponsive(slow)
		b.failed.Store(true)
		b.outstanding.Add(-1)
	}
}

// canDoWithout reports whether the gets in g, which have waited so long, can be answered without it. At every-match
// that requires another owner to have returned the value.
func (b *Batch) canDoWithout(g *group, waited time.Duration) bool {
	for i := range b.items {
		q := &b.items[i]
		asked := false
		found := q.need > 0
		for _, at := range b.slots[q.first : q.first+q.n] {
			asked = asked || at.group == g
			if !found && waited >= everyMatchHedgeDelay && at.group != g {
				found = at.group.hasValue(at.index)
			}
		}
		if asked && !found {
			return false
		}
	}
	return true
}

// hasValue reports whether answer i has arrived with a value.
func (g *group) hasValue(i int) bool {
	return g.answered.Load() && g.err == nil && g.answers[i].Status == events.StatusFound
}

// recordTimeouts notes which nodes have timed out, so that the rest of the pipeline does not wait for them again.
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

// isDown reports whether sending to a node is pointless. A node that refuses connections is tried anyway: that fails at
// once, and it may be back.
func (c *Coordinator) isDown(name string) bool {
	members := c.Node.Members()
	now := c.Node.Clock.Now()
	return !members.Up(name, now) && !members.Refuses(name, now)
}

// Unreachable reports whether a request to the named node would fail now. Like any request, it tries a node that has
// just refused a connection, and waits for the result.
func (c *Coordinator) Unreachable(name string) (down bool) {
	down = c.isDown(name)
	if down || c.Node.Members().Up(name, c.Node.Clock.Now()) {
		return down
	}
	ping := nodes.Ping()
	answered := make(chan struct{})
	c.Proposer.send(name, &entry{op: events.OpGet, request: &ping, done: func(_ string, a *events.Answer, err error) {
		down = err != nil || a.Code != ""
		close(answered)
	}})
	c.Await(answered, 0)
	return down
}

// timedOut reports whether the node of g has already timed out for this kind of request. A node that cannot be replaced
// gets the full timeout first.
func (b *Batch) timedOut(g *group) bool {
	return slices.ContainsFunc(b.timeouts, func(o nodeTimeout) bool {
		return o.node == g.node && o.writes == g.op.Writes() && !(o.brief && g.required)
	})
}

// RetryUnresponsive makes the batch wait again for nodes that have timed out.
func (b *Batch) RetryUnresponsive() {
	b.timeouts = b.timeouts[:0]
	b.redirectFailed = false
}
