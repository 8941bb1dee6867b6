package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"dht/events"
	"dht/nodes/placement"
)

// GetTogether is like [Client.GetMany], but reads the values that the keys had at one moment, so that it sees each
// transaction completely or not at all. It takes up to 256 keys, whose values must fit in one message together.
func (c *Client) GetTogether(ctx context.Context, keys [][]byte) []Each {
	results := make([]Each, len(keys))
	if len(keys) == 0 {
		return results
	}

	m, err := c.Map(ctx)
	var answers []events.Answer
	if err == nil {
		answers, err = c.requestSnapshot(ctx, m, keys)
	}

	for i, key := range keys {
		if err != nil {
			results[i] = Each{Result{Key: key, Status: events.StatusError}, err}
			continue
		}
		results[i].Result, results[i].Err = c.direct.result(events.OpGet, &answers[i], key, m, &options{})
	}
	return results
}

// requestSnapshot has one node read keys, and returns an answer for each. If that node is unresponsive, it tries
// others.
func (c *Client) requestSnapshot(ctx context.Context, m *placement.Map, keys [][]byte) (
	answers []events.Answer, err error) {
	if len(keys) > events.MaxEntries {
		return nil, fmt.Errorf("%w: %d keys can be read together, not %d",
			events.ErrTooLarge, events.MaxEntries, len(keys))
	}

	gets := requestsFor(keys)
	gets[0].Outcome = true
	gets[0].Snapshot = true
	take := func(reply []byte) bool {
		answers, _ = events.DecodeAnswers(bytes.Clone(reply))
		if len(answers) == 1 && answers[0].Code != "" {
			answers = slices.Repeat(answers, len(keys))
		}
		isPartial := func(a events.Answer) bool {
			return a.Status == events.StatusLeft || !isAnswerTo(events.OpGet, &a)
		}
		return len(answers) == len(keys) && !slices.ContainsFunc(answers, isPartial)
	}

	for _, node := range c.nearestNodes(m) {
		if err = c.requestNode(ctx, node, events.OpGet, take, gets...); !errors.Is(err, events.ErrOwnerOffline) {
			return answers, err
		}
	}
	return nil, cmp.Or(err, errNoNodeUp)
}

var errNoNodeUp = fmt.Errorf("%w: no node is up: see dht status", events.ErrOwnerOffline)

// nearestNodes returns a few nodes that are up, the nearest first.
func (c *Client) nearestNodes(m *placement.Map) []string {
	nodes := c.rankOwners(m, m.Names(nil), false /* write */)
	nodes = slices.DeleteFunc(nodes, func(name string) bool { return !c.isUp(name) })
	return nodes[:min(len(nodes), maxDirectAttempts)]
}
