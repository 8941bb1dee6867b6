package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"dht/events"
	"dht/events/quorum"
	"dht/nodes/placement"
)

// locate asks every node of m which of keys it holds. It returns what each says of
// each key, silent where it says nothing.
func (c *Client) locate(ctx context.Context, m *placement.Map, keys [][]byte) map[string][]events.Status {
	said := map[string][]events.Status{}
	var wait sync.WaitGroup
	for i := range m.Len() {
		list := slices.Repeat([]events.Status{events.StatusSilent}, len(keys))
		said[m.NodeName(i)] = list
		wait.Go(func() { c.count(ctx, m, i, keys, list) })
	}
	wait.Wait()
	return said
}

// count asks node i of m. What that owns and lacks it is asked for again, as long as a
// request may take: a put is acknowledged before its last copy has arrived.
func (c *Client) count(ctx context.Context, m *placement.Map, i int, keys [][]byte, said []events.Status) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	open := make([]int, len(keys))
	for k := range open {
		open[k] = k
	}
	for pause := askAgain; ; pause *= 2 {
		for some := range slices.Chunk(open, events.MaxEntries) {
			if !c.countSome(ctx, m.NodeName(i), keys, some, said) {
				return
			}
		}
		open = slices.DeleteFunc(open, func(k int) bool {
			return said[k] == events.StatusFound || m.Ordinal(i, keys[k]) == 0
		})
		if len(open) == 0 {
			return
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
	}
}

// countSome asks a node for some of keys, and reports whether it has answered.
func (c *Client) countSome(ctx context.Context, node string, keys [][]byte, some []int, said []events.Status) bool {
	reqs := make([]events.Request, len(some))
	for i, k := range some {
		reqs[i] = events.Request{Key: keys[k], Head: true}
	}
	var answers []events.Answer
	err := c.askNode(ctx, node, events.OpGet, func(reply []byte) (ok bool) {
		answers, ok = answersIn(reply, node, events.OpGet, len(reqs))
		return ok
	}, reqs...)
	if err != nil || len(answers) != len(some) {
		return false
	}
	for i, k := range some {
		if answers[i].Code == "" {
			said[k] = answers[i].Status
		}
	}
	return true
}

// check holds what the nodes say of a key to the rules. Of a node that is silent the
// answer to the put may say that it has stored it.
func (s *Scattered) check(m *placement.Map, t *trial, said func(node string) events.Status) {
	owners := m.Names(m.Owners(t.key, nil))
	var others []string
	held, silent := 0, 0
	for _, name := range m.Names(nil) {
		owns, isSilent := slices.Contains(owners, name), said(name) == events.StatusSilent
		holds := said(name) == events.StatusFound || isSilent && slices.Contains(t.stored, name)
		switch {
		case holds && owns:
			held++
		case holds:
			others = append(others, name)
		case owns && isSilent:
			silent++
		}
		if holds {
			s.ByNode[name]++
		}
	}
	need := len(owners)
	if m.Copies() > 1 {
		need = quorum.Needed(events.LevelQuorum, need)
	}
	if held >= need || t.err == nil && held+silent >= need {
		s.Stored, s.Repair = s.Stored+1, s.Repair+len(owners)-held
		s.Names = append(s.Names, t.key)
	} else {
		s.Missing++
		s.Faults = append(s.Faults, fmt.Errorf("%q is missing at %v: %v", t.key, owners, orMissing(t.err)))
	}
	if len(others) > 0 {
		s.Duplicates++
		s.Faults = append(s.Faults, fmt.Errorf("%q is kept by %v too, though %v own it", t.key, others, owners))
	}
}

func orMissing(err error) error {
	if err == nil {
		return errors.New("not stored")
	}
	return err
}
