package quorum

import (
	"errors"
	"fmt"
	"slices"

	"dht/events"
)

// Ask is what is to be asked next.
type Ask struct {
	Op      events.Op
	Request *events.Request
	Nodes   []string // whose answers are wanted; whoever cannot ask nodes one by one asks all
}

// Operation is one request as it is brought to its end: what is asked first, what
// the answers make necessary, and the outcome. Whoever drives it asks what
// [Operation.Ask] says, hands in what comes until enough has come or the time is
// over, and goes on while [Operation.Next] says so:
//
//	for o, more := quorum.Begin(q, r), true; more; more = o.Next() { … }
//
// All that is asked has the map of the first request, and the time that its sender has left. It is not
// safe for concurrent use.
type Operation struct {
	q       Question
	request events.Request
	step    step
	ask     Ask
	tally   *Tally
	first   *Outcome // of the request itself, where more had to be asked
	err     error    // why it cannot go on
}

// step is how far an operation is.
type step int

const (
	stepRequest    step = iota // the request itself is asked
	stepOthers                 // a get: and the nodes that its owners name
	stepNewest                 // an owner has left it undone: what is the newest record?
	stepInstall                // the owner is brought that
	stepAgain                  // and asked again
	stepCoordinate             // a get at several copies: a coordinator finds out
)

// Begin returns an operation whose first request is asked.
func Begin(q Question, r events.Request) *Operation {
	o := &Operation{q: q, request: r}
	o.begin(stepRequest, Ask{q.Op, &o.request, q.Owners})
	return o
}

func (o *Operation) begin(s step, ask Ask) bool {
	q := o.q
	q.Op, q.All = ask.Op, q.All && s == stepRequest
	o.step, o.ask, o.tally = s, ask, New(q)
	return true
}

// Ask is what is asked at the moment.
func (o *Operation) Ask() *Ask { return &o.ask }

// Tally takes the answers to [Operation.Ask].
func (o *Operation) Tally() *Tally { return o.tally }

// Next goes on to what is to be asked next; false when the outcome stands.
func (o *Operation) Next() bool {
	switch o.step {
	case stepCoordinate: // one that has answered has said what the others would say
		return !o.tally.haveAnswered(o.q.Owners) && o.coordinate()
	case stepRequest:
		return o.afterRequest()
	case stepNewest:
		return o.afterNewest()
	case stepInstall:
		if err := o.tally.Outcome().Err; err != nil && !errors.Is(err, events.ErrSuperseded) { // by something newer
			o.err = err
			return false
		}
		return o.again()
	}
	return false
}

// afterRequest asks others when an owner says that they may know something newer,
// from an earlier map: those whom a get has to hear; and where an owner has done
// nothing, or deleted what may have been deleted before, what they know.
func (o *Operation) afterRequest() bool {
	if o.q.Need > 0 {
		return o.coordinate()
	}
	if o.q.Op == events.OpGet {
		others := o.tally.SilentOf(o.tally.toAsk())
		if o.q.Broadcast || len(others) == 0 {
			return false
		}
		o.step, o.ask = stepOthers, Ask{events.OpGet, &o.request, others} // counted with the owners' answers
		return true
	}
	if o.q.Op == events.OpPut { // whatever stood
		return false
	}
	first, named := o.tally.Outcome(), o.tally.namedByOwners()
	done := first.Status != events.StatusAbsent && o.q.Op != events.OpDelete
	if done || first.Err != nil || len(named) == 0 {
		return false
	}
	o.first = &first
	r := events.Request{Key: o.request.Key, Map: o.request.Map, Left: o.request.Left,
		Head: o.q.Op == events.OpDelete, Raw: o.request.Raw}
	nodes := slices.Clone(o.q.Owners)
	for _, name := range named {
		if !slices.Contains(nodes, name) {
			nodes = append(nodes, name)
		}
	}
	o.begin(stepNewest, Ask{events.OpGet, &r, nodes})
	o.tally.named = named
	return true
}

// hidden reports whether a value stood until the owners' tombstones hid it: the newest record from
// before that, of all nodes. Each owner has said itself what it had.
func (o *Operation) hidden() bool {
	newest := events.Answer{}
	for _, a := range slices.Concat(o.first.Answers, o.tally.answers, o.tally.former) {
		before := a.Under().Compare(o.first.Winner.Version) < 0
		if slices.Contains(o.q.Owners, a.Node) {
			before = true
			if a = (events.Answer{Version: a.Before, Status: a.Status}); a.Status == events.StatusDeleted {
				a.Status = events.StatusFound
			}
		}
		if before && a.Under().Compare(newest.Under()) > 0 {
			newest = a
		}
	}
	return newest.Status == events.StatusFound || newest.HasLeftoverIntent()
}

// afterNewest brings the owner what is newer than its own record. A delete has
// nothing left to do: the owner's tombstone hides what the others hold.
func (o *Operation) afterNewest() bool {
	if o.q.Op == events.OpDelete {
		status := events.StatusAbsent
		if o.hidden() {
			status = events.StatusDeleted
		}
		o.first.Status, o.first.Winner.Status = status, status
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
	case newest.Version.IsZero(), slices.Contains(o.q.Owners, newest.Node):
		return o.again()
	case newest.Status == events.StatusDeleted:
		newest.Value, newest.Expires = nil, 1 // an expired record is a tombstone of its version
	}
	record := newest.Record()
	r := events.Request{Key: o.request.Key, Update: events.UpdateInstall, Value: record.Value, Version: record.Version,
		Written: record.Written, Expires: record.Expires, Map: o.request.Map, Left: o.request.Left, Raw: o.request.Raw}
	return o.begin(stepInstall, Ask{events.OpUpdate, &r, o.q.Owners})
}

// again asks for the request itself, as nobody knows anything newer any more.
func (o *Operation) again() bool {
	r := o.request
	r.AlsoAsked = true
	return o.begin(stepAgain, Ask{o.q.Op, &r, o.q.Owners})
}

// Outcome is what it all amounts to.
func (o *Operation) Outcome() Outcome {
	switch {
	case o.err != nil && o.step == stepNewest && events.CodeOf(o.err) == events.ErrBusy: // see AwaitsIntent
		return Outcome{Status: events.StatusError, Winner: o.tally.Outcome().Winner, Err: o.err}
	case o.err != nil:
		return Outcome{Status: events.StatusError, Err: o.err}
	case o.step == stepNewest:
		return *o.first
	}
	return o.tally.Outcome()
}
