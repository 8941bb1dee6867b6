package sim

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"

	"dht/events"
)

// This file checks the clients' history. [Judge] has Porcupine search for an order of the operations in which a single
// copy would have given the same answers. A write is unknown if its client never learned whether it took effect; see
// [Operation]. [Outdated] is a weaker check, for runs whose owners decide independently.
//
// All times are steps of the simulation. An operation begins at Call and ends at Return. An unknown write may have a
// Deadline, after which it cannot replace a newer write, and a time at which it has Settled and can take no effect at
// all. Each is 0 if there is none.

// register is the state of one key in a model.
type register struct {
	State
	// lastAckedCall is the latest Call of an acknowledged write so far. It shuts out the unknown writes with an earlier
	// deadline.
	lastAckedCall int64
}

// An unknown write may never take effect, but letting it vanish anywhere would make the search exponential. So each key
// gets an artificial last operation, its end. An unknown write stays open beyond the end, where no deadline applies and
// nothing reads, and the search places it there if it never took effect.
const end Kind = "end"

// never is when an unknown write returns. An end is called and returns in the two steps before.
const never = math.MaxInt64

// withEnds returns history with an end for each key.
func withEnds(history []Operation) []Operation {
	keys := map[string]bool{}
	for _, o := range history {
		keys[o.Key] = true
		for _, part := range o.Parts {
			keys[part.Key] = true
		}
	}
	// A transaction has no Key of its own.
	delete(keys, "")
	history = slices.Clip(history)
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		history = append(history, Operation{Kind: end, Key: key, Call: never - 2, Return: never - 1})
	}
	return history
}

// withoutImpliedGets returns history without each get that begins before and ends after another get with the same key
// and answer. The outer get can always be placed next to the inner one, so it proves nothing. Leaving it out saves
// time, because the search is exponential in the number of concurrent operations.
func withoutImpliedGets(history []Operation) []Operation {
	type result struct {
		key string
		Answer
	}
	gets := map[result][]*Operation{}
	for i, o := range history {
		if r := (result{o.Key, o.Answer}); o.Kind == Get && !o.Unknown {
			gets[r] = append(gets[r], &history[i])
		}
	}
	return slices.DeleteFunc(slices.Clone(history), func(o Operation) bool {
		return o.Kind == Get && slices.ContainsFunc(gets[result{o.Key, o.Answer}], func(inner *Operation) bool {
			return o.Call <= inner.Call && inner.Return < o.Return
		})
	})
}

// excludes reports whether o is an unknown write that may no longer take effect, because of a write that was called
// after its deadline.
func (r *register) excludes(o *Operation) bool {
	return o.Unknown && o.Deadline != 0 && r.lastAckedCall > o.Deadline
}

// apply executes o, and reports whether its answer is right.
func (r *register) apply(o *Operation) bool {
	switch {
	case o.Kind == end:
		// Lift all deadlines, so that the unknown writes that are left can be placed after the end.
		r.lastAckedCall = 0
		return true
	case r.excludes(o):
		return false
	}

	var answer Answer
	r.State, answer = o.Apply(r.State)
	// An acknowledged write shuts out the unknown writes whose deadline preceded its call. A delete counts even if it
	// found nothing.
	if !o.Unknown && (o.Kind == Delete || o.Status == events.StatusStored || o.Status == events.StatusDeleted) {
		r.lastAckedCall = max(r.lastAckedCall, o.Call)
	}
	// Any answer is right if the client got none, or if a delete was sent twice (Again) and may have found its own
	// result.
	return o.Unknown || o.Again || answer == o.Answer
}

// oneCopy returns the model in which each key is an independent register.
func oneCopy() porcupine.Model {
	return porcupine.Model{
		Partition: byKey,
		Init:      func() any { return register{} },
		Step: func(state, input, _ any) (bool, any) {
			r := state.(register)
			ok := r.apply(input.(*Operation))
			return ok, r
		},
		Hash: func(state any) uint64 { return uint64(state.(register).Value) },
	}
}

// maxKeys is how many keys a history with transactions has. Their names begin with a, b and c.
const maxKeys = 3

// oneTable returns the model of all keys together, which is needed when transactions link their histories.
func oneTable() porcupine.Model {
	return porcupine.Model{
		Partition: func(all []porcupine.Operation) [][]porcupine.Operation { return [][]porcupine.Operation{all} },
		Init:      func() any { return [maxKeys]register{} },
		Step: func(state, input, _ any) (bool, any) {
			o := input.(*Operation)
			table := state.([maxKeys]register)
			of := func(key string) *register { return &table[key[0]-'a'] }
			if o.Kind != Transact {
				ok := of(o.Key).apply(o)
				return ok, table
			}

			// A transaction applies only if all keys are as it read them. If not, an unknown one has had no effect, and
			// an acknowledged one does not fit here.
			for _, part := range o.Parts {
				r := of(part.Key)
				if r.State != part.Before || r.excludes(o) {
					return o.Unknown, state
				}
				r.State = part.After
				if part.Written && !o.Unknown {
					r.lastAckedCall = max(r.lastAckedCall, o.Call)
				}
			}
			return true, table
		},
	}
}

// byKey partitions the operations by key, in the order in which the keys first appear.
func byKey(all []porcupine.Operation) (parts [][]porcupine.Operation) {
	places := map[string]int{}
	for _, o := range all {
		key := o.Input.(*Operation).Key
		i, known := places[key]
		if !known {
			i = len(parts)
			places[key] = i
			parts = append(parts, nil)
		}
		parts[i] = append(parts[i], o)
	}
	return parts
}

// judgeWithin is the timeout for checking a history. Most take a few milliseconds.
const judgeWithin = 5 * time.Minute

// Judge checks whether a history is linearizable. If not, it writes an explanation to out, which may be nil. An unknown
// write may take effect at any later time or never, but not after a write that was called after its deadline.
func Judge(history []Operation, out io.Writer) porcupine.CheckResult {
	history = withEnds(withoutImpliedGets(history))
	operations := make([]porcupine.Operation, len(history))
	for i := range history {
		o := &history[i]
		operations[i] = porcupine.Operation{ClientId: o.Client, Input: o, Call: o.Call, Return: o.Return}
		if o.Unknown {
			operations[i].Return = never
		}
	}

	model := oneCopy()
	if slices.ContainsFunc(history, func(o Operation) bool { return o.Kind == Transact }) {
		model = oneTable()
	}

	result := porcupine.CheckOperationsTimeout(model, operations, judgeWithin)
	if result == porcupine.Ok || out == nil {
		return result
	}

	// Search again verbosely, to explain each partition that fails.
	for _, part := range model.Partition(operations) {
		if result, info := porcupine.CheckOperationsVerbose(model, part, judgeWithin); result != porcupine.Ok {
			explain(part, &info, out)
		}
	}
	return result
}

// MisfitsHeading is where the explanation of [Judge] turns from the operations that fit to those that do not.
const MisfitsHeading = "\nOperations that do not fit it:"

// explain prints the longest partial linearization, and the operations that do not fit it.
func explain(part []porcupine.Operation, info *porcupine.LinearizationInfo, out io.Writer) {
	var longest []porcupine.Operation
	for _, orders := range info.PartialLinearizationsOperations() {
		for _, order := range orders {
			if len(order) > len(longest) {
				longest = order
			}
		}
	}

	placed := map[any]bool{}
	fmt.Fprintln(out, "\nThe longest linearizable order:")
	for _, o := range longest {
		placed[o.Input] = true
		fmt.Fprintln(out, o.Input)
	}

	fmt.Fprintln(out, MisfitsHeading)
	for _, o := range part {
		if !placed[o.Input] {
			fmt.Fprintln(out, o.Input)
		}
	}
}

// Outdated returns the stale gets: those whose result an acknowledged write had replaced before they began. It
// requires that one client at a time puts or deletes a key. An unknown write may or may not be seen until it too is
// replaced.
func Outdated(history []Operation) (old []Operation) {
	for _, get := range history {
		if get.Kind != Get {
			continue
		}
		produced := func(o *Operation) bool { // o could have produced the result
			putIt := o.Kind == Put && get.Status == events.StatusFound && o.Value == get.Answer.Value
			deletedIt := o.Kind == Delete && get.Status == events.StatusAbsent
			return o.Key == get.Key && o.Call < get.Return && (putIt || deletedIt)
		}

		// Every key starts absent, as if a delete had ended at step 0.
		valid := get.Status == events.StatusAbsent && !replaced(history, &Operation{Key: get.Key}, get.Call)
		for i := range history {
			if !valid && produced(&history[i]) {
				valid = !replaced(history, &history[i], get.Call)
			}
		}
		if !valid {
			old = append(old, get)
		}
	}
	return old
}

// replaced reports whether another write of the same key began after o was over, and was acknowledged before by.
func replaced(history []Operation, o *Operation, by int64) bool {
	over := o.Return
	if o.Unknown {
		// It cannot replace a write that is called after its deadline. Without one, it must have settled first.
		over = cmp.Or(o.Deadline, o.Settled, never)
	}
	return slices.ContainsFunc(history, func(w Operation) bool {
		return w.Key == o.Key && w.Kind != Get && !w.Unknown && w.Call > over && w.Return < by
	})
}

// certain reports whether the last write of a key was acknowledged, and no unknown write can have followed it. An
// unknown write counts until it has settled, whatever its deadline.
func (s *Simulation) certain(key string) bool {
	for _, o := range slices.Backward(s.history) {
		if o.Key == key && o.Kind != Get {
			return !o.Unknown && !slices.ContainsFunc(s.history, func(u Operation) bool {
				return u.Key == key && u.Unknown && (u.Settled == 0 || u.Settled > o.Call)
			})
		}
	}
	return true
}
