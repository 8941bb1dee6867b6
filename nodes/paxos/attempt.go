package paxos

import (
	"fmt"
	"time"

	"dht/events"
	"dht/nodes/placement"
	"dht/nodes/replica"
)

// attempt is a record, and the answers that the requests get if it is chosen.
type attempt struct {
	record      events.Record
	answers     []events.Answer
	clientWrite events.Version // for WATCH, the client write that record stands for; zero if it is one itself
	cause       events.Cause   // tells the change feed why the record is stored
	expired     events.Version // see [events.Request.Expired]
	author      events.Author  // of the last request that has changed the record
	// needsBallot is set if the record must get the new ballot even if it is unchanged. A [Fence] requires that. So
	// does a delete that has found the key absent: an owner outside the quorum may hold a write that has timed out, and
	// repair would spread that.
	needsBallot bool
	// replacesIntent is set if the record commits or releases an intent.
	replacesIntent bool
}

// evaluator applies requests to records, under one map and at one time.
type evaluator struct {
	node *replica.Node
	m    *placement.Map
	now  time.Time // on the expiry clock
}

func (pr *Proposer) newEvaluator(m *placement.Map) evaluator {
	return evaluator{node: pr.Node, m: m, now: pr.Node.ExpiryNow()}
}

// evaluate applies the requests to the record base, for ballot b, and leaves the result in p.current. It reports
// whether they change the record.
func (p *proposal) evaluate(base events.Record, b events.Version) (changes bool) {
	p.current = attempt{
		record:      base,
		answers:     make([]events.Answer, len(p.requests)),
		clientWrite: p.register.lastClientWrite.of(&base),
	}
	e := p.proposer.newEvaluator(p.m)
	return e.evaluate(&p.current, p.requests, b)
}

// evaluate applies the requests in order to the record in result, for ballot b, and sets their answers there. It
// reports whether they change the record.
//
// Each write gets a version of its own, so that a later request can tell it from the one before. Three writes get b-3,
// b-2 and b-1. Only the last is stored, and its version then becomes b.
func (e *evaluator) evaluate(result *attempt, requests []*Request, b events.Version) (changes bool) {
	base := result.record
	result.cause = events.CauseCopy

	for i, q := range requests {
		if err := e.checkValid(&q.Request, &base); err != nil {
			result.answers[i] = e.node.Refuse(err)
			continue
		}
		if q.yields && !base.IsIntent() {
			result.answers[i] = events.Answer{Status: events.StatusUnchanged}
			continue
		}

		// The TTL may have elapsed while the request waited. Its value must still be written, and then expire, because
		// watchers would take a tombstone for a delete.
		if q.Request.TTL > 0 {
			q.Request.Expires = max(q.Request.Expires, e.now.UnixMilli()+1)
		}

		next, a, err := replica.Evaluate(q.op, &q.Request, result.record, b.Earlier(len(requests)-i), e.now)
		if err != nil {
			bytes := a.Bytes // a read whose value exceeds its limit reports the size
			a = e.node.Refuse(err)
			a.Bytes = bytes
		}

		// For WATCH, report the last write of a client if the tombstone is newer than that; see watch.go.
		if q.Request.Update == events.UpdateRead && a.Status == events.StatusDeleted && result.clientWrite != a.Version {
			a.Before = result.clientWrite
		}
		result.answers[i] = a

		result.needsBallot = result.needsBallot || q.needsBallot(&base, &a)
		// next is the zero record if the request changes nothing.
		if err == nil && next.Known() {
			// The change feed reports a change of only the expiry time as a touch. One real write outweighs that.
			if replica.IsTouch(&q.Request) && result.cause != events.CauseWrite {
				result.cause = events.CauseTouch
			} else {
				result.cause = events.CauseWrite
			}
			result.record = next
			result.author = q.Request.Author
			changes = true
			if !isBookkeeping(&q.Request, &next) {
				result.clientWrite = events.Version{} // the record no longer stands for an earlier write
			}
		}
	}

	// A value that is absent or has expired is stored as a tombstone, because an answer may report it absent. Two kinds
	// are stored as they are, because no request has read them, and watchers would take a tombstone for a delete. The
	// owners announce their expiry. One has expired under an intent. The other was written by the last request, and has
	// only just expired. That happens to transactions, which send an expiry time and no TTL.
	result.replacesIntent = changes && base.IsIntent()
	expiredUnderIntent := result.replacesIntent && result.record.HasEnded(e.now)
	isFromLastRequest := changes && result.record.Version == b.Earlier(1)
	expiredOnItsWay := isFromLastRequest && replica.HasJustExpired(&result.record, e.now)
	if !result.record.Live(e.now) && !expiredUnderIntent && !expiredOnItsWay {
		result.record = events.Record{Version: result.record.Version, Deleted: true}
	}
	if !base.Live(e.now) {
		result.expired = base.Writing()
	}
	if changes {
		result.stamp(b)
	}
	return changes
}

// checkValid returns an error if a request may no longer be executed on the record base.
func (e *evaluator) checkValid(q *events.Request, base *events.Record) error {
	if !q.Until.IsZero() && base.Version.Compare(q.Until) > 0 {
		return replica.ErrRecalled
	}
	if IsLockOfAnotherMap(q, e.m) {
		return fmt.Errorf("%w: it has changed since the transaction began", events.ErrStaleMap)
	}
	return e.node.CheckCutoff(q.Cutoff)
}

// fillAccept sets the fields of an accept that carry the attempt. last is the last of its requests.
func (a *attempt) fillAccept(r *events.Request, last *Request) {
	r.Value = a.record.Value
	r.Version = a.record.Version
	r.Written = a.record.Written
	r.Expires = a.record.Expires
	r.Deleted = a.record.Deleted
	r.ID = last.Request.ID
	r.Cause = a.cause
	r.Expired = a.expired
	r.Author = a.author
}

// recordExpiry makes a the write-back of an expired value's tombstone, under ballot b. The gets among requests name that
// tombstone, as a later get will. A transaction that reads the key twice would otherwise find it changed.
func (a *attempt) recordExpiry(requests []*Request, b events.Version) {
	a.cause = events.CauseExpiry
	for i, q := range requests {
		if q.op == events.OpGet && a.answers[i].Status == events.StatusDeleted {
			a.answers[i].Version = b
			a.answers[i].Ballot = events.Version{}
		}
	}
}

// stamp gives the record version v, and updates the answers that name its former version.
func (a *attempt) stamp(v events.Version) {
	last := a.record.Version
	a.record.Version = v
	for i := range a.answers {
		for _, named := range []*events.Version{&a.answers[i].Version, &a.answers[i].Before} {
			if *named == last {
				*named = v
			}
		}
	}
}

// reads reports whether the request can be answered by a plain read. A fence cannot, because it may have to store the
// record under a new ballot; see [Fence]. A rename can, because its transaction makes the writes.
func (q *Request) reads() bool {
	if isFence(&q.Request) {
		return false
	}
	return q.op == events.OpGet || q.Request.Update == events.UpdateRead || q.Request.Update == events.UpdateRename
}

// needsBallot reports whether the request, with answer a, needs the record base to be stored under a new ballot even if
// it is unchanged. [attempt] explains why a fence and a delete of an absent key need that.
func (q *Request) needsBallot(base *events.Record, a *events.Answer) bool {
	if isFence(&q.Request) {
		return base.Version.Compare(q.Request.Fence) <= 0
	}
	return q.deletes() && a.Status == events.StatusAbsent
}

// deletes reports whether q is a delete that leaves the key absent, whichever earlier write takes effect. A delete with
// a condition on the version does not.
func (q *Request) deletes() bool {
	if q.op == events.OpDelete && !q.reads() { // its Update field can make any request a read
		return true
	}
	return q.Request.Update == events.UpdateDelete && q.Request.If != events.IfVersion
}
