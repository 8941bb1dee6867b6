package client

import (
	"slices"

	"dht/events"
	"dht/events/quorum"
	"dht/nodes/placement"
)

// Result is the outcome of a request for one key.
type Result struct {
	Key     []byte
	Status  events.Status  // stored, found, deleted, absent, unchanged or error
	Version events.Version // version of the current value, if known
	Value   []byte         // value found by a get
	Expires int64          // expiry time found by a get, in Unix milliseconds; 0 means never
	Node    string         // the node whose answer determined Status
	Before  events.Version // version that a conditional write found; zero if the key did not exist

	size    int64           // of a value that was not requested
	owners  []string        // the nodes that stored a write, if its coordinator reported them
	answers []events.Answer // one per node; nil if only Node answered
	m       *placement.Map  // set if only Node answered; [Result.Answers] then derives the answers from it

	entries []events.EntryResult // of a commit
}

// Answers returns one answer per node, in the order of the cluster map. A node that had not answered when the outcome
// was decided, or did not receive the request, has [events.StatusSilent].
func (r Result) Answers() []events.Answer {
	if r.m == nil {
		return r.answers
	}
	all := make([]events.Answer, r.m.Len())
	for i := range all {
		all[i] = events.Answer{Node: r.m.NodeName(i), Status: events.StatusSilent}
		if all[i].Node == r.Node {
			all[i] = r.answer(r.m)
		}
	}
	return all
}

// answer reconstructs the answer of the node that completed the request under map m. It reports that node as the key's
// first owner (Owner: 1).
func (r Result) answer(m *placement.Map) events.Answer {
	return events.Answer{Node: r.Node, Status: r.Status, Owner: 1, Map: m.ID(), Value: r.Value, Version: r.Version,
		Expires: r.Expires, Before: r.Before, Owners: r.owners}
}

// Holders returns the nodes known to have stored a put or delete, beginning with the first owner. With several copies
// a write returns once a majority has it, so other owners may have stored it since.
func (r Result) Holders() (names []string) {
	all := r.Answers()
	for i := range all {
		a := &all[i]
		if a.Status != events.StatusStored && a.Status != events.StatusDeleted {
			continue
		}
		if len(a.Owners) > 0 { // the coordinator's answer lists them all
			return a.Owners
		}
		names = append(names, a.Node)
	}
	return names
}

// resultOf converts the outcome of a broadcast.
func resultOf(key []byte, o quorum.Outcome) Result {
	return Result{Key: key, Status: o.Status, Version: o.Winner.Version, Value: o.Winner.Value,
		Expires: o.Winner.Expires, Node: o.Winner.Node, Before: o.Winner.Before, size: o.Winner.Bytes,
		answers: creditOwners(o)}
}

// creditOwners returns the answers of o. After a successful write, it gives the write's status to each owner that the
// coordinator lists as having stored the write. The coordinator is the owner that executes the write. The answer of
// another owner may be missing, or may say only that it left the write to the coordinator.
func creditOwners(o quorum.Outcome) []events.Answer {
	written := o.Status == events.StatusStored || o.Status == events.StatusDeleted
	if o.Err != nil || !written {
		return o.Answers
	}
	for i := range o.Answers {
		if a := &o.Answers[i]; slices.Contains(o.Winner.Owners, a.Node) {
			a.Status = o.Status
		}
	}
	return o.Answers
}
