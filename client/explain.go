package client

import (
	"context"
	"errors"
	"slices"

	"dht/events"
	"dht/events/quorum"
	"dht/nodes/placement"
)

// Explanation says where a key belongs and why, and what the nodes hold of it now.
type Explanation struct {
	Key []byte
	placement.Explanation
	Result                  // what the nodes answer to a get
	Answers []events.Answer // of every node
}

// Explain says how the rules place key, and what each node answers now. The
// result's error is that of [Client.Get]; an explanation comes with it. Where an owner
// has an older version it is left so: a get would bring it the newer one.
func (c *Client) Explain(ctx context.Context, key []byte) (Explanation, error) {
	m, err := c.Map(ctx)
	if err == nil {
		err = events.CheckKey(key)
	}
	if err != nil {
		return Explanation{Key: key, Result: Result{Key: key, Status: events.StatusError}}, err
	}
	if m.Copies() < 2 {
		result, err := c.Get(ctx, key, AllAnswers())
		m, _ = c.known()
		return explanation(m, result, err), err
	}
	result, err := c.look(ctx, m, key)
	if errors.Is(err, events.ErrStaleMap) {
		c.invalidateMap(m)
		if m, err = c.Map(ctx); err == nil {
			result, err = c.look(ctx, m, key)
		}
	}
	return explanation(m, result, err), err
}

// explanation is that of r, which ended with err. Who may not ask has heard nobody, and that says nothing of the nodes.
func explanation(m *placement.Map, r Result, err error) Explanation {
	e := Explanation{Key: r.Key, Result: r, Answers: r.Answers()}
	heard := slices.ContainsFunc(e.Answers, func(a events.Answer) bool { return a.Status != events.StatusSilent })
	if m != nil && !heard && errors.Is(err, events.ErrRefused) {
		e.Answers = nil
		for _, name := range m.Names(nil) {
			e.Answers = append(e.Answers, events.Answer{Node: name, Status: events.StatusError, Error: err.Error()})
		}
	}
	if m != nil {
		e.Explanation = m.Explain(r.Key)
	}
	return e
}

// look asks every node once what it holds of key.
func (c *Client) look(ctx context.Context, m *placement.Map, key []byte) (Result, error) {
	caller := ctx
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	owners := m.Names(m.Owners(key, nil))
	tally := quorum.New(quorum.Question{Op: events.OpGet, Nodes: m.Names(nil), Owners: owners, Map: m.ID(), All: true,
		Need: quorum.Needed(events.LevelQuorum, len(owners))})
	r := events.Request{Key: key, Map: m.ID()}
	q := c.newBroadcast(&quorum.Ask{Op: events.OpGet, Request: &r}, tally, &options{all: true})
	_, err := c.send(ctx, q)
	outcome := tally.Outcome()
	if err == nil {
		err = outcome.Err
	}
	return resultOf(key, outcome), orEnded(caller, err)
}

// Enough reports whether so many owners have answered that the key can be read, and
// written, now.
func (e Explanation) Enough() bool {
	need, answered := 1, 0
	if e.Copies > 1 {
		need = quorum.Needed(events.LevelQuorum, len(e.Owners))
	}
	for _, a := range e.Answers {
		if a.Status != events.StatusSilent && slices.Contains(e.Owners, a.Node) {
			answered++
		}
	}
	return answered >= need
}

// Behind reports whether the node called name owns the key, and another owner has a newer
// version. At every-match each has a version of its own.
func (e Explanation) Behind(name string) bool {
	if e.Copies < 2 || !slices.Contains(e.Owners, name) {
		return false
	}
	var own, newest events.Version
	for _, a := range e.Answers {
		if a.Node == name {
			own = a.Under()
			if a.Status == events.StatusSilent {
				return false
			}
		}
		if slices.Contains(e.Owners, a.Node) && a.Under().Compare(newest) > 0 {
			newest = a.Under()
		}
	}
	return own.Compare(newest) < 0
}
