package nodes

import (
	"fmt"
	"math"
	"time"

	"dht/events"
)

// write decides a put or delete of several entries. What this node owns goes to
// the store as one batch; the reply waits until that is durable.
func (n *snapshot) write(op events.Op, reqs []events.Request, room []events.Answer, begun time.Time, bound int64,
	reply func([]events.Answer)) {
	w := n.newBatch(op, reqs, begun, reply)
	w.bounded, w.answers = bound < math.MaxInt64, answersIn(room, len(reqs))
	for i := range reqs {
		w.entry(i, &reqs[i])
	}
	if len(w.changes) == 0 {
		w.answer()
		return
	}
	if w.bounded && n.inFlight.Add(int64(len(w.changes))) > bound {
		w.finish(fmt.Errorf("%w: %s has %d writes waiting for its disk", events.ErrBusy, n.Name, maxInFlight))
		return
	}
	n.Store.Apply(w.changes, w.done)
}

// batch is one message of writes on its way through the store. Its memory is used again.
type batch struct {
	node      *snapshot
	op        events.Op
	reqs      []events.Request
	start     time.Time
	bounded   bool // counted in flight
	sawExpiry bool // some answer rests on a value whose time has come
	answers   []events.Answer
	changes   []events.Change
	written   []written // what finish notifies of
	entries   []int     // the entry of each change
	reply     func([]events.Answer)
	done      func(error) // finish
}

// maxSpare is for how many entries of a message memory is kept.
const maxSpare = 256

func (n *snapshot) newBatch(op events.Op, reqs []events.Request, begun time.Time, reply func([]events.Answer)) *batch {
	b, ok := n.batches.Get().(*batch)
	if !ok {
		b = &batch{}
		b.done = b.finish
	}
	b.node, b.op, b.reqs, b.start, b.reply = n, op, reqs, begun, reply
	return b
}

// free lets the next writes have the memory of those that were answered.
func (b *batch) free() {
	spare := &b.node.batches
	clear(b.changes)
	clear(b.written)
	*b = batch{changes: b.changes[:0], entries: b.entries[:0], written: b.written[:0], done: b.done}
	if cap(b.changes) <= maxSpare {
		spare.Put(b)
	}
}

// written is a record and the id of the request that wrote it.
type written struct {
	events.Record
	request []byte
}

// entry answers one entry at once, or adds its change.
func (b *batch) entry(i int, r *events.Request) {
	n := b.node
	if err := n.admit(b.op, r); err != nil {
		b.answers[i] = n.Refuse(err)
		return
	}
	verdict := n.judge(r)
	if verdict.Owner == 0 {
		b.answers[i] = n.notStored(verdict, r)
		return
	}
	if n.replicated() {
		b.answers[i] = n.deferToCoordinator(r, verdict.Owner)
		return
	}
	if err := n.checkEarlierOwners(r, b.start); err != nil {
		b.answers[i] = n.Refuse(err)
		return
	}
	r.Expires = n.Expires(r)
	b.answers[i] = n.answer("")
	b.answers[i].Owner = verdict.Owner
	if b.op == events.OpUpdate || r.Update == events.UpdateRead { // reads stand among writes of any kind
		b.update(i, r)
		return
	}
	b.add(i, events.Change{Key: r.Key, Blind: true, Decide: b.decide(i, r)})
}

// add adds a change of entry i.
func (b *batch) add(i int, c events.Change) {
	b.entries = append(b.entries, i)
	b.changes = append(b.changes, c)
}

// stamp gives a version to a write of entry i as it is decided, later than what stands: whoever decides a
// write stamps it, at every-match each owner for itself. One that its sender has stamped is not looked at.
// Where nothing is later the answer says so, and nothing may be written.
func (b *batch) stamp(i int, current *events.Record) (v events.Version, ok bool) {
	v, err := b.node.Clock.NextAfter(current.Version)
	if err != nil {
		b.answers[i] = b.refuse(b.answers[i].Owner, err)
	}
	return v, err == nil
}

// decide returns how the store is to decide a put or delete.
func (b *batch) decide(i int, r *events.Request) func(events.Record) (events.Record, bool) {
	return func(current events.Record) (events.Record, bool) {
		a := &b.answers[i]
		if b.refuseIfSuperseded(a) || b.refuseIfLocked(a, r, &current) {
			return events.Record{}, false
		}
		version, ok := b.stamp(i, &current)
		if !ok {
			return events.Record{}, false
		}
		next, status := overwrite(b.op, r, version, b.op == events.OpDelete && b.findForDelete(a, r.Key, &current))
		if a.Version, a.Status = version, status; status == events.StatusAbsent {
			return next, len(a.AlsoAsk) > 0
		}
		b.written = append(b.written, written{next, r.ID})
		return next, true
	}
}

// findForDelete reports whether a delete finds a value here, and says in the answer who else may have one. A node that is
// not clean may hold something newer from an earlier map: the key, which only a newer tombstone hides, or a tombstone
// of what stands here. So may another owner at every-match.
func (b *batch) findForDelete(a *events.Answer, key []byte, current *events.Record) bool {
	if current.Corrupt {
		return true
	}
	a.AlsoAsk = b.node.members.View().AlsoAsk(key)
	if len(a.AlsoAsk) > 0 || b.node.Map.Copies() == events.EveryMatch {
		a.Before = current.Version
	}
	date := b.node.ExpiryNow()
	b.sawExpiry = b.sawExpiry || current.HasEnded(date)
	return current.Live(date)
}

// refuseIfSuperseded refuses, instead of deciding, what came by a map that is not in force any more.
func (b *batch) refuseIfSuperseded(a *events.Answer) bool {
	err := b.node.supersededError()
	if err != nil {
		*a = b.refuse(a.Owner, err)
	}
	return err != nil
}

// refuseIfLocked refuses to write over an intent, which is left from a map with several copies.
func (b *batch) refuseIfLocked(a *events.Answer, r *events.Request, current *events.Record) bool {
	locked := isLocked(r, current)
	if locked {
		*a = b.refuse(a.Owner, errLocked)
	}
	return locked
}

// recordWrite notes a record for the events. An intent changes nothing for watchers, nor does a restored record.
func (b *batch) recordWrite(next *events.Record, r *events.Request, restored bool) {
	if b.node.noteIntent(next); !next.IsIntent() && !restored {
		b.written = append(b.written, written{*next, r.ID})
	}
}

// finish replies when the store has done, or failed.
func (b *batch) finish(err error) {
	if b.bounded {
		b.node.inFlight.Add(-int64(len(b.changes)))
	}
	if err != nil {
		for _, i := range b.entries {
			owner := b.answers[i].Owner
			b.answers[i] = b.node.Refuse(err)
			b.answers[i].Owner = owner
		}
		b.answer()
		return
	}
	clock := b.node.Clock
	now := clock.Now()
	for _, r := range b.written {
		t := events.EventPut
		if r.Deleted {
			t = events.EventDelete
		}
		b.node.Notify(events.Event{ID: clock.EventID(now), Type: t, Request: r.request, Value: r.Value}.About(r.Record))
	}
	if b.sawExpiry {
		b.node.afterExpiryIsDurable(b.answer)
		return
	}
	b.answer() // last: the records lie in a buffer that is used again after it
}

func (b *batch) answer() {
	b.node.observe(b.op, b.reqs, b.answers, b.start)
	b.reply(b.answers)
	b.free()
}
