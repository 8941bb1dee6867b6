package replica

import (
	"errors"
	"slices"
	"time"

	"dht/events"
	"dht/events/intent"
)

// This file answers the requests that meet an intent at one copy. Reads join the writes that wait for it; see
// [waiters]. An intent is stuck if it cannot be resolved because a node is down, and then nothing waits for it.

// blockedReads returns the positions of the answers that have to wait for a transaction. For gets, those are the
// refusals because of an intent. In a listing, they are the keys that a transaction is creating.
func (n *nodeUnderMap) blockedReads(op events.Op, reqs []events.Request, answers []events.Answer) (blocked []int) {
	if !n.canWait() {
		return nil
	}

	for i := range answers {
		a := &answers[i]
		switch {
		case op == events.OpGet && a.Subcode == events.SubcodeKeyLocked && n.decidesAlone(reqs[i].Key):
			blocked = append(blocked, i)
		// A listing shows such a key with a size of 0.
		case op == events.OpKeys && a.Key != nil && a.Bytes == 0 && n.HoldsIntent(a.Key) && n.isBeingCreated(a.Key):
			blocked = append(blocked, i)
		}
	}
	return blocked
}

// decidesAlone reports whether this node owns key, and no earlier owner may have a newer record. Otherwise an intent
// here may be obsolete, which only the sender of a get can find out.
func (n *nodeUnderMap) decidesAlone(key []byte) bool {
	return n.Map.Ordinal(n.index, key) > 0 && len(n.members.View().AlsoAsk(key)) == 0
}

// awaitGets repeats the blocked gets once their keys are free, and replies with all answers.
func (n *nodeUnderMap) awaitGets(reqs []events.Request, answers []events.Answer, blocked []int, begun time.Time,
	reply func([]events.Answer)) {
	// The first request limits the values of the whole reply, so the blocked gets share what the others have left.
	limit := reqs[0].Limit
	if limit > 0 {
		for i := range answers {
			limit -= len(answers[i].Value)
		}
		limit = max(1, limit/len(blocked))
	}

	reads := make([]events.Request, len(blocked))
	for k, i := range blocked {
		r := &reqs[i]
		reads[k] = events.Request{Key: r.Key, Head: r.Head, Limit: limit, Level: r.Level, Left: r.Left}
	}

	n.readInTurn(reads, begun, func(read []events.Answer) {
		for k, i := range blocked {
			answers[i] = read[k]
		}
		n.replyToRead(events.OpGet, reqs, answers, begun, reply)
	})
}

// awaitListing waits until the transactions that create the blocked keys have ended, and then lists again. A key that
// is still being created by then is stuck, or was locked after the request had arrived, so it is omitted.
func (n *nodeUnderMap) awaitListing(reqs []events.Request, answers []events.Answer, blocked []int, begun time.Time,
	reply func([]events.Answer)) {
	reads := make([]events.Request, len(blocked))
	for k, i := range blocked {
		reads[k] = events.Request{Key: answers[i].Key, Head: true, Left: reqs[0].Left}
	}

	n.readInTurn(reads, begun, func([]events.Answer) {
		// This may be the store's goroutine, which must not read from the store.
		(*n.waiters.resolver.Load()).Schedule(0, func() {
			listed := n.current.Load().keys(&reqs[0], true /* settled */)
			n.replyToRead(events.OpKeys, reqs, listed, begun, reply)
		})
	})
}

// readInTurn executes reads among the writes, so that they wait for locked keys.
func (n *nodeUnderMap) readInTurn(reads []events.Request, begun time.Time, reply func([]events.Answer)) {
	for i := range reads {
		reads[i].Update = events.UpdateRead
	}
	b := n.newBatch(events.OpUpdate, reads, begun, reply)
	b.isInternal = true
	b.submit(nil)
}

// isBeingCreated reports whether key exists only as the intent of a transaction that is not known here to have
// committed. A key that has yet to move does not count, because a listing cannot wait for it.
func (n *nodeUnderMap) isBeingCreated(key []byte) bool {
	record, err := n.Store.Get(key)
	in, ok := parseIntent(&record)
	return err == nil && ok && n.Map.Ordinal(n.index, key) > 0 &&
		in.Undo.Update == events.UpdateDelete && in.Outcome(in.State == intent.Committed).Update != events.UpdateSet
}

// listSettled is like listPage, without the keys that are being created. The page is empty only if no keys follow,
// because the next one begins after its last key.
func (n *nodeUnderMap) listSettled(r *events.Request, limit int) (keys []events.KeyInfo, more bool, err error) {
	for ; ; limit *= 2 {
		keys, more, err = n.listPage(r, limit)
		keys = slices.DeleteFunc(keys, func(k events.KeyInfo) bool {
			return k.Expires == events.IntentExpires && n.isBeingCreated(k.Key)
		})
		if len(keys) > 0 || !more || err != nil {
			return keys, more, err
		}

		// A search might end at the same key again.
		unfiltered := *r
		unfiltered.Contains = ""
		r = &unfiltered
	}
}

func parseIntent(r *events.Record) (intent.Intent, bool) {
	if !r.IsIntent() {
		return intent.Intent{}, false
	}
	return intent.Parse(r.Value)
}

// missingNode returns the node for which the intent in r is stuck, or "". Only the primary's owner knows whether a
// transaction has committed. A committed primary must keep its intent, as the proof, until all secondaries are
// released.
func (n *nodeUnderMap) missingNode(r *events.Record, isMissing func(node string) bool) string {
	in, ok := parseIntent(r)
	if !ok || n.Map.Copies() != 1 {
		return ""
	}

	needed := [][]byte{in.Primary}
	if in.State == intent.Committed {
		needed = in.Secondaries
	}

	var buf [8]int
	for _, key := range needed {
		if name := n.Map.NodeName(n.Map.Owners(key, buf[:0])[0]); name != n.Name && isMissing(name) {
			return name
		}
	}
	return ""
}

// stuckKeys counts the keys whose intents are stuck, by the node that they need.
func (n *nodeUnderMap) stuckKeys(now time.Time) (counts map[string]int) {
	down := n.members.Down(now)
	if n.Map.Copies() != 1 || len(down) == 0 {
		return nil
	}
	isDown := func(name string) bool { return slices.Contains(down, name) }

	for _, key := range n.intents.keys() {
		record, _ := n.Store.Get(key) // a damaged record is no intent
		if name := n.missingNode(&record, isDown); name != "" {
			if counts == nil {
				counts = map[string]int{}
			}
			counts[name]++
		}
	}
	return counts
}

// StuckError returns the error for a key that stays locked until the named node is back.
func StuckError(node string, key []byte) error {
	return events.SubcodeKeyLocked.Errorf("%w: %s is unavailable, and is needed to finish a transaction on %.64q; "+
		"nothing was done, see dht status", events.ErrOwnerOffline, node, key)
}

// IsStuck reports whether err comes from [StuckError], on any node.
func IsStuck(err error) bool {
	return errors.Is(err, events.ErrOwnerOffline) && events.SubcodeOf(err) == events.SubcodeKeyLocked
}

// answerBlocked answers a request that stops waiting. record is that of the key that blocks it, and missing is the node
// for which its intent is stuck, if any.
func (n *nodeUnderMap) answerBlocked(r *events.Request, owner int, record *events.Record,
	missing string) events.Answer {
	if missing == "" {
		return n.refuseAsOwner(owner, errLocked)
	}
	if a, ok := n.readCommitted(r, owner, record); ok {
		a.Subcode = events.SubcodeKeyLocked
		a.Reason = missing
		return a
	}
	return n.refuseAsOwner(owner, StuckError(missing, record.Key))
}

// readCommitted answers a read from the intent of a committed primary, whose value is decided.
func (n *nodeUnderMap) readCommitted(r *events.Request, owner int, record *events.Record) (_ events.Answer, ok bool) {
	in, _ := parseIntent(record)
	if r.Update != events.UpdateRead || in.State != intent.Committed || !n.decidesAlone(r.Key) {
		return events.Answer{}, false
	}

	// The answer must not have the intent's own version. A raw write on condition of that would replace the intent,
	// and so destroy the proof of the commit.
	committed, ok := in.Released(events.Record{Key: r.Key, Version: in.Transaction}, true)
	now := n.Clock.Now()
	date := n.Calendar.At(now)
	if !ok || committed.HasEnded(date) { // an expiry must be durable before it is reported
		return events.Answer{}, false
	}

	a := n.describeRecord(&committed, r.Key, owner, now, date)
	if size := len(a.Value); a.Status == events.StatusFound && (r.Head || r.Limit > 0 && size > r.Limit) {
		n.omitValue(&a, size, r)
	}
	return a, true
}
