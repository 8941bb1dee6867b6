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

// blockedGets returns the positions of the answers that are refusals because of an intent, and can wait for it.
func (n *nodeUnderMap) blockedGets(reqs []events.Request, answers []events.Answer) (blocked []int) {
	if !n.canWait() {
		return nil
	}

	for i := range answers {
		if answers[i].Subcode == events.SubcodeKeyLocked && n.decidesAlone(reqs[i].Key) {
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

// readInTurn executes reads among the writes, so that they wait for locked keys.
func (n *nodeUnderMap) readInTurn(reads []events.Request, begun time.Time, reply func([]events.Answer)) {
	for i := range reads {
		reads[i].Update = events.UpdateRead
	}
	b := n.newBatch(events.OpUpdate, reads, begun, reply)
	b.isInternal = true
	b.submit(nil)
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
