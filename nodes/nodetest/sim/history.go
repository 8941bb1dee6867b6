package sim

import (
	"fmt"

	"dht/events"
)

// Kind is the type of an [Operation].
type Kind string

const (
	Put     Kind = "put"
	Get     Kind = "get"
	Delete  Kind = "delete"
	Add     Kind = "add"     // add to the current number
	Create  Kind = "create"  // put if absent
	Replace Kind = "replace" // put if the current value is a given one
	Release Kind = "release" // delete if the current value is a given one; with Create, a lock

	Transact Kind = "transact" // change several keys, if all are as they were read
)

// Operation is a client's request and its answer. Written values are unique within a run, so a value that is read
// identifies the writes that produced it.
type Operation struct {
	Client int
	Key    string
	Kind   Kind
	Value  int64  // the value to write or add; for Release, the expected value
	Stands int64  // for Replace, the expected value
	Old    bool   // for Create, return the existing value
	Parts  []Part // of a transaction

	Call, Return int64 // logical times; no two events share one
	Unknown      bool  // it may have taken effect, may do so later, or may never
	Settled      int64 // when an unknown write could no longer take effect; 0 if it always could
	Deadline     int64 // an unknown write cannot replace one that is called after this; 0 if it can
	Again        bool  // a Delete was sent twice, so its answer does not show whether the key existed
	Answer
}

// Answer is the response to an [Operation].
type Answer struct {
	Status events.Status // stored, found, deleted, absent, unchanged
	Value  int64         // the current or previous value
}

func (o Operation) String() string {
	answer := fmt.Sprintf("%s %d", o.Answer.Status, o.Answer.Value)
	if o.Unknown {
		answer = fmt.Sprint("unknown, deadline ", o.Deadline)
	}
	if o.Kind == Transact {
		answer = fmt.Sprint(o.Parts, " unknown: ", o.Unknown)
	}
	return fmt.Sprintf("%7d … %7d  c%d  %s %s %d: %s", o.Call, o.Return, o.Client, o.Kind, o.Key, o.Value, answer)
}

// State is the current value of a key. The zero State is an absent key.
type State struct {
	Live  bool
	Value int64
}

// Apply is the sequential specification: it returns the state after o, and the expected answer.
func (o *Operation) Apply(s State) (State, Answer) {
	switch o.Kind {
	case Put:
		return State{true, o.Value}, Answer{Status: events.StatusStored}
	case Add:
		sum := s.Value + o.Value
		return State{true, sum}, Answer{events.StatusStored, sum}
	case Create:
		switch {
		case !s.Live:
			return State{true, o.Value}, Answer{Status: events.StatusStored}
		case o.Old:
			return s, Answer{events.StatusUnchanged, s.Value}
		}
		return s, Answer{Status: events.StatusUnchanged}
	}

	// The remaining kinds do nothing to an absent key.
	switch {
	case !s.Live:
		return s, Answer{Status: events.StatusAbsent}
	case o.Kind == Get:
		return s, Answer{events.StatusFound, s.Value}
	case o.Kind == Delete:
		return State{}, Answer{Status: events.StatusDeleted}
	case o.Kind == Release && s.Value != o.Value, o.Kind == Replace && s.Value != o.Stands:
		return s, Answer{Status: events.StatusUnchanged}
	case o.Kind == Replace:
		return State{true, o.Value}, Answer{Status: events.StatusStored}
	}
	// Only a Release whose value matches gets here.
	return State{}, Answer{Status: events.StatusDeleted}
}
