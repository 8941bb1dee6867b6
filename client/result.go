package client

import (
	"dht/events"
	"dht/nodes/placement"
)

// Result is what became of a request for one key.
type Result struct {
	Key     []byte
	Status  events.Status  // stored, found, deleted, absent; error when there was an error
	Version events.Version // of what is stored now, as far as known
	Value   []byte         // get
	Expires int64          // get: unix milliseconds, 0 is never
	Node    string         // that the status rests on
	Before  events.Version // put, delete with a condition: of what stood until then; zero when nothing did

	owners  []string        // who has stored a write, where a node said so that knows them all
	answers []events.Answer // of every node; nil if only Node has answered
	by      *placement.Map
}

// Answers are those of every node in map order. Whoever had not answered when it was decided is silent.
func (r Result) Answers() []events.Answer {
	if r.by == nil {
		return r.answers
	}
	all := make([]events.Answer, r.by.Len())
	for i := range all {
		all[i] = events.Answer{Node: r.by.NodeName(i), Status: events.StatusSilent}
		if all[i].Node == r.Node {
			all[i] = r.answer(r.by)
		}
	}
	return all
}

// answer is what the only owner has said by map m.
func (r Result) answer(m *placement.Map) events.Answer {
	return events.Answer{Node: r.Node, Status: r.Status, Owner: 1, Map: m.ID(), Value: r.Value, Version: r.Version,
		Expires: r.Expires, Before: r.Before, Owners: r.owners}
}
