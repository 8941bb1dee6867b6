package client

import (
	"context"
	"slices"

	"dht/events"
	"dht/events/quorum"
)

// Level says how many owners must agree, where keys have several copies:
// [events.LevelOne], [events.LevelQuorum] or [events.LevelAll]. The default is that of
// the client's [Options].
func Level(l events.Level) Option { return func(o *options) { o.level = l } }

// copies makes q the question to ask where keys have several copies: a write names its
// coordinator, whose answer is the outcome; to a get enough owners must say the same.
func (c *Client) copies(ctx context.Context, q quorum.Question, r *events.Request) quorum.Question {
	up := c.preferred(q.Owners)
	if q.Op.Writes() {
		first := max(0, slices.IndexFunc(up, func(name string) bool { return c.isThere(ctx, name) }))
		r.To, r.Quiet = up[first], !q.All && busOf(c.transport) != nil // over TCP each message has one reply
		q.Owners = up[first : first+1]
		return q
	}
	q.Coordinators = up
	q.Need = quorum.Needed(r.Level, len(q.Owners))
	return q
}

// preferred are the owners of a key in the order in which they are to coordinate it: who
// is up comes first.
func (c *Client) preferred(owners []string) []string {
	up := make([]string, 0, 2*len(owners))
	for _, name := range owners {
		if c.up(name) {
			up = append(up, name)
		}
	}
	for _, name := range owners {
		if !slices.Contains(up, name) {
			up = append(up, name)
		}
	}
	return up
}

// credit lets the answers say what the coordinator of a write knows: who left it to that,
// or was not heard yet, may have stored it by now.
func credit(o quorum.Outcome) []events.Answer {
	if o.Err != nil || o.Status != events.StatusStored && o.Status != events.StatusDeleted {
		return o.Answers
	}
	for i := range o.Answers {
		if a := &o.Answers[i]; slices.Contains(o.Winner.Owners, a.Node) {
			a.Status = o.Status
		}
	}
	return o.Answers
}

// Holders are the nodes that have stored what a put or delete has written, the first
// owner first. At several copies a majority is enough, and others may have it by now.
func (r Result) Holders() (names []string) {
	all := r.Answers()
	for i := range all {
		a := &all[i]
		if a.Status != events.StatusStored && a.Status != events.StatusDeleted {
			continue
		}
		if len(a.Owners) > 0 { // its coordinator knows them all
			return a.Owners
		}
		names = append(names, a.Node)
	}
	return names
}
