package sim

import (
	"fmt"

	"dht/events"
)

// Kind is what a client asks for.
type Kind string

const (
	Put     Kind = "put"
	Get     Kind = "get"
	Delete  Kind = "delete"
	Add     Kind = "add"     // to the number that stands
	Create  Kind = "create"  // put, if nothing stands
	Replace Kind = "replace" // put, if a certain write stands
	Release Kind = "release" // delete, if a certain write stands: with create this is a lock

	Transact Kind = "transact" // change several keys, if all are as they were read
)

// Operation is one request of a client and what it was answered. Values are numbers that
// no two writes of a run have in common, so that each names the writes behind it.
type Operation struct {
	Client int
	Key    string
	Kind   Kind
	Value  int64  // that is put, added or created; of release: of the write that must stand
	Stands int64  // replace: of the write that must stand
	Old    bool   // create: the answer gives what stood
	Parts  []Part // of a transaction

	Call, Return int64 // when: two things never happen at once
	Unknown      bool  // it may have taken effect, or may still do so, or never
	Settled      int64 // when what is unknown could not take effect any more; 0: it still could in the end
	Deadline     int64 // an unknown write cannot replace one that is called after this; 0 if it can
	Again        bool  // delete: it was sent twice, and nobody knows whether anything stood the first time
	Answer
}

// Answer is what came back.
type Answer struct {
	Status events.Status // stored, found, deleted, absent, unchanged
	Value  int64         // that stands, or stood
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

// State is what stands under a key; the zero State is nothing.
type State struct {
	Live  bool
	Value int64
}

// Apply says what an operation makes of a state where there is one copy only, and what
// it is answered.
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
	return State{}, Answer{Status: events.StatusDeleted}
}
