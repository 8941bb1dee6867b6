package coordinator

import (
	"fmt"
	"slices"
	"sync/atomic"

	"dht/events"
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
