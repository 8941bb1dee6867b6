package quorum

import (
	"errors"
	"fmt"
	"slices"

	"dht/events"
)

// Most requests take one round of messages. The follow-ups in this file serve two cases:
//
//   - With several copies, the owners may disagree about a get. It then goes to a coordinator; see agree.go.
//   - With one copy or with copies = "every-match", keys may still be moving after a change of the map. The newest
//     record of a key may then be on an earlier owner, a node that owned the key under an earlier map. A get reads from
//     the earlier owners too. An update first installs (copies) the newest record on the current owner, and is then
//     repeated.

// Ask is a request that the caller of an [Operation] must send.
type Ask struct {
	Op      events.Op
	Request *events.Request
	Nodes   []string // the recipients; a caller that cannot address single nodes broadcasts
}

// Operation completes one request, including any follow-up requests that the answers make necessary. In each step the
// caller sends [Operation.Ask], and adds answers to [Operation.Tally] until it is certain or time runs out:
//
//	for o, more := quorum.Begin(q, r), true; more; more = o.Next() { … }
//
// Follow-up requests carry the map and the timeout of the original. An Operation is not safe for concurrent use.
type Operation struct {
	q       Question
	request events.Request
	step    step
	ask     Ask
	tally   *Tally
	first   *Outcome // of the original request, if it needed a follow-up
	err     error    // why the operation cannot continue
}

// step is the state of an operation. After stepRequest, the longest sequences are:
//
//	get at several copies   stepCoordinate, once per coordinator
//	any other get           stepOthers
//	delete                  stepNewest
//	update                  stepNewest, stepInstall, stepAgain
type step int

const (
	stepRequest    step = iota // send the original request
	stepOthers                 // get: also query the earlier owners
	stepNewest                 // write: read the newest record from current and earlier owners
	stepInstall                // install that record on the owner
	stepAgain                  // repeat the original request
	stepCoordinate             // get at several copies: fall back to a coordinator
)

// Begin returns an operation whose first step sends r.
func Begin(q Question, r events.Request) *Operation {
	o := &Operation{q: q, request: r}
	o.begin(stepRequest, Ask{q.Op, &o.request, q.Owners})
	return o
}

// begin starts a step with a new tally. It returns true, which its callers pass on as the result of Next.
func (o *Operation) begin(s step, ask Ask) bool {
	q := o.q
	q.Op = ask.Op
	// Only the original request may have to wait for the answers of all nodes.
	q.All = q.All && s == stepRequest
	o.step = s
	o.ask = ask
	o.tally = New(q)
	return true
}

// Ask returns the request of the current step.
func (o *Operation) Ask() *Ask { return &o.ask }

// Tally takes the answers to [Operation.Ask].
func (o *Operation) Tally() *Tally { return o.tally }

// Next advances to the next step. It returns false when the outcome is final.
func (o *Operation) Next() bool {
	switch o.step {
	case stepCoordinate: // try the next coordinator only if this one has not answered
		return !o.tally.haveAnswered(o.q.Owners) && o.coordinate()
	case stepRequest:
		return o.afterRequest()
	case stepNewest:
		return o.afterNewest()
	case stepInstall:
		// ErrSuperseded is no failure: the owner has received an even newer record in the meantime.
		if err := o.tally.Outcome().Err; err != nil && !errors.Is(err, events.ErrSuperseded) {
			o.err = err
			return false
		}
		return o.again()
	}
	return false
}

// afterRequest queries earlier owners if an owner reports that they may hold a newer record. That matters to a get, to
// an update that the owner has not applied, and to a delete, which must report whether the key existed.
func (o *Operation) afterRequest() bool {
	switch {
	case o.q.isQuorumGet():
		return o.coordinate()
	case o.q.Op == events.OpGet:
		return o.askEarlierOwners()
	case o.q.Op == events.OpPut: // independent of the current value
		return false
	}
	return o.readNewest()
}

// askEarlierOwners extends a get to the earlier owners that have not answered. A broadcast has reached them already.
func (o *Operation) askEarlierOwners() bool {
	others := o.tally.SilentOf(o.tally.earlierOwners())
	if o.q.Broadcast || len(others) == 0 {
		return false
	}
	// The tally stays, because their answers are compared with those of the owners.
	o.step = stepOthers
	o.ask = Ask{events.OpGet, &o.request, others}
	return true
}

// readNewest follows an update or delete with a get from the current and the earlier owners, if that is needed.
func (o *Operation) readNewest() bool {
	// An update needs the earlier owners only if the owner has found no record. A delete always needs them, to report
	// whether the key existed.
	first := o.tally.Outcome()
	earlier := o.tally.namedByOwners() // earlierOwners is the same list, but is empty unless the request is a get
	needsEarlier := first.Status == events.StatusAbsent || o.q.Op == events.OpDelete
	if !needsEarlier || first.Err != nil || len(earlier) == 0 {
		return false
	}

	o.first = &first
	// A delete needs to know only whether there was a value, so Head leaves the value out.
	r := events.Request{Key: o.request.Key, Map: o.request.Map, Left: o.request.Left,
		Head: o.q.Op == events.OpDelete, Raw: o.request.Raw}

	nodes := slices.Clone(o.q.Owners)
	for _, name := range earlier {
		if !slices.Contains(nodes, name) {
			nodes = append(nodes, name)
		}
	}
	o.begin(stepNewest, Ask{events.OpGet, &r, nodes})
	// Make the new tally wait for them, whether or not the owners name them again.
	o.tally.knownEarlier = earlier
	return true
}

// afterNewest installs the newest record on the owner, if the owner lacks it. A delete needs no installation, because
// its tombstone hides the other nodes' records.
func (o *Operation) afterNewest() bool {
	if o.q.Op == events.OpDelete {
		status := events.StatusAbsent
		if o.deletedValue() {
			status = events.StatusDeleted
		}
		o.first.Status = status
		o.first.Winner.Status = status
		if err := o.tally.Outcome().Err; err != nil && !errors.Is(err, events.ErrNotFound) {
			o.err = fmt.Errorf("%w: the key is deleted, but it is unknown whether it existed: %v", events.ErrUnknown, err)
		}
		return false
	}

	got := o.tally.Outcome()
	newest := got.Winner
	switch {
	case got.Err != nil && !errors.Is(got.Err, events.ErrNotFound):
		o.err = got.Err
		return false
	// No node has a record, or an owner has the newest one already, so there is nothing to install.
	case newest.Version.IsZero(), slices.Contains(o.q.Owners, newest.Node):
		return o.again()
	case newest.Status == events.StatusDeleted:
		// Install the tombstone as an empty value that expired long ago, which has the same effect.
		newest.Value = nil
		newest.Expires = 1
	}

	record := newest.Record()
	r := events.Request{Key: o.request.Key, Update: events.UpdateInstall, Value: record.Value, Version: record.Version,
		Written: record.Written, Expires: record.Expires, Map: o.request.Map, Left: o.request.Left, Raw: o.request.Raw}
	return o.begin(stepInstall, Ask{events.OpUpdate, &r, o.q.Owners})
}

// deletedValue reports whether a delete removed a value, judging by the newest record on any node that precedes the
// tombstone. It looks at the answers to the delete, and at those to the get that followed, including the answers of
// outsiders: earlier owners that have left the map.
func (o *Operation) deletedValue() bool {
	var newest events.Version
	wasValue := false
	for _, a := range slices.Concat(o.first.Answers, o.tally.answers, o.tally.outsiders) {
		if version, isValue := o.recordBeforeDelete(&a); version.Compare(newest) > 0 {
			newest, wasValue = version, isValue
		}
	}
	return wasValue
}

// recordBeforeDelete describes the record that a node held before the delete. The version is zero if a shows none.
func (o *Operation) recordBeforeDelete(a *events.Answer) (version events.Version, isValue bool) {
	switch {
	case slices.Contains(o.q.Owners, a.Node):
		// An owner now holds the tombstone. Its answer to the delete names in Before what that has replaced.
		return a.Before, a.Status == events.StatusDeleted || a.Status == events.StatusFound
	case a.Under().Compare(o.first.Winner.Version) < 0:
		// Another node still holds its record, and stores it under a version below the tombstone's. A leftover intent
		// from a map with several copies counts as a value.
		return a.Under(), a.Status == events.StatusFound || a.HasLeftoverIntent()
	}
	return events.Version{}, false
}

// again repeats the original request, now that the owner has the newest record.
func (o *Operation) again() bool {
	r := o.request
	// AlsoAsked tells the owner that no earlier owner has a newer record, so that it applies the update this time.
	r.AlsoAsked = true
	return o.begin(stepAgain, Ask{o.q.Op, &r, o.q.Owners})
}

// Outcome returns the result of the operation.
func (o *Operation) Outcome() Outcome {
	switch {
	// A busy key may be locked by a leftover intent. Keep the answer that shows this, for [Outcome.AwaitsIntent].
	case o.err != nil && o.step == stepNewest && events.CodeOf(o.err) == events.ErrBusy:
		return Outcome{Status: events.StatusError, Winner: o.tally.Outcome().Winner, Err: o.err}
	case o.err != nil:
		return Outcome{Status: events.StatusError, Err: o.err}
	// An operation that ends in this step without an error is a delete, whose status afterNewest has corrected.
	case o.step == stepNewest:
		return *o.first
	}
	return o.tally.Outcome()
}
