package client

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"dht/events"
	"dht/events/quorum"
	"dht/nodes/placement"
)

// Scattered says where random keys went.
type Scattered struct {
	Keys       int            // asked for
	Stored     int            // held by as many owners as a put needs, at least
	Missing    int            // held by fewer
	Duplicates int            // held where the rules do not say
	Repair     int            // copies of stored keys that an owner does not have yet, or does not answer for
	ByNode     map[string]int // copies that are known to be held
	Names      [][]byte       // of the keys that were stored
	Tried      [][]byte       // names of all that may be there, stored or not
	Faults     []error        // what went wrong, a line each
}

// scatterConcurrency is how many puts a scatter keeps in flight.
const scatterConcurrency = 16

// scatterPut is a random key, and what became of its put.
type scatterPut struct {
	key    []byte
	stored []string // nodes, as the answer says
	err    error
}

// Scatter puts count random alphanumeric keys, asks every node about each, and holds
// what they say to the rules. done is called after each key. It is
// [events.ErrUnreachable] when no node can be asked at all.
func (c *Client) Scatter(ctx context.Context, count int, done func()) (Scattered, error) {
	s := Scattered{Keys: count, ByNode: map[string]int{}}
	names, err := c.nodeNames(ctx, "")
	if err != nil {
		return s, err
	}
	for _, name := range names {
		s.ByNode[name] = 0
	}
	trials := make([]scatterPut, 0, count)
	var mu sync.Mutex // held while done runs
	group, inner := errgroup.WithContext(ctx)
	group.SetLimit(scatterConcurrency)
	for i := range count {
		if inner.Err() != nil {
			break
		}
		key := []byte(rand.Text())
		s.Tried, trials = append(s.Tried, key), append(trials, scatterPut{key: key})
		t := &trials[i]
		group.Go(func() error {
			t.stored, t.err = c.putWithRetry(inner, key, fmt.Appendf(nil, "value %d", i))
			mu.Lock()
			defer mu.Unlock()
			done()
			if errors.Is(t.err, events.ErrRefused) { // the others are refused, too
				return t.err
			}
			return inner.Err()
		})
	}
	if err := group.Wait(); err != nil {
		return s, err
	}
	m, err := c.Map(ctx)
	if err != nil {
		return s, err
	}
	said := c.locate(ctx, m, s.Tried)
	for i := range trials {
		s.check(m, &trials[i], func(node string) events.Status { return said[node][i] })
	}
	return s, ctx.Err()
}

// scatterTries is how often a key is put where its coordinator goes down: the last time it
// is known who takes over.
const scatterTries = 3

// putWithRetry puts again where nobody knows what became of it, and there is another
// coordinator. That is safe, for nobody else writes the key.
func (c *Client) putWithRetry(ctx context.Context, key, value []byte) (stored []string, err error) {
	for range scatterTries {
		result, failed := c.Put(ctx, key, value)
		stored, err = result.Holders(), failed
		if m, _ := c.cachedMap(); !errors.Is(err, events.ErrUnknown) || m == nil || m.Copies() < 2 {
			break
		}
	}
	return stored, err
}

// Clean deletes what a scatter has put, and calls done after each. It returns how
// many keys are gone, and what went wrong with the first of the others.
func (c *Client) Clean(ctx context.Context, s Scattered, done func()) (gone int, err error) {
	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(scatterConcurrency)
	for _, key := range s.Tried {
		group.Go(func() error {
			_, failed := c.Delete(ctx, key)
			mu.Lock()
			defer mu.Unlock()
			switch {
			case failed == nil:
				gone++
			case err == nil:
				err = fmt.Errorf("delete %q: %w", key, failed)
			}
			done()
			return nil
		})
	}
	return gone, errors.Join(group.Wait(), err)
}

// ReadBack gets every key and calls done after each; it returns how many were
// found, and what went wrong with the others.
func (c *Client) ReadBack(ctx context.Context, keys [][]byte, done func()) (found int, err error) {
	for _, key := range keys {
		if over := contextErr(ctx); over != nil {
			return found, errors.Join(err, over)
		}
		if _, getErr := c.Get(ctx, key); getErr != nil {
			err = errors.Join(err, fmt.Errorf("get %q: %w", key, getErr))
		} else {
			found++
		}
		done()
	}
	return found, err
}

// locate asks every node of m which of keys it holds. It returns what each says of
// each key, silent where it says nothing.
func (c *Client) locate(ctx context.Context, m *placement.Map, keys [][]byte) map[string][]events.Status {
	said := map[string][]events.Status{}
	var wait sync.WaitGroup
	for i := range m.Len() {
		list := slices.Repeat([]events.Status{events.StatusSilent}, len(keys))
		said[m.NodeName(i)] = list
		wait.Go(func() { c.locateOnNode(ctx, m, i, keys, list) })
	}
	wait.Wait()
	return said
}

// locateOnNode asks node i of m. What that owns and lacks it is asked for again, as long as a
// request may take: a put is acknowledged before its last copy has arrived.
func (c *Client) locateOnNode(ctx context.Context, m *placement.Map, i int, keys [][]byte, said []events.Status) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	open := make([]int, len(keys))
	for k := range open {
		open[k] = k
	}
	for pause := firstRetryDelay; ; pause *= 2 {
		for some := range slices.Chunk(open, events.MaxEntries) {
			if !c.locateBatch(ctx, m.NodeName(i), keys, some, said) {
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

// locateBatch asks a node for some of keys, and reports whether it has answered.
func (c *Client) locateBatch(ctx context.Context, node string, keys [][]byte, some []int, said []events.Status) bool {
	reqs := make([]events.Request, len(some))
	for i, k := range some {
		reqs[i] = events.Request{Key: keys[k], Head: true}
	}
	var answers []events.Answer
	err := c.requestNode(ctx, node, events.OpGet, func(reply []byte) (ok bool) {
		answers, ok = parseAnswers(reply, node, events.OpGet, len(reqs))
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
func (s *Scattered) check(m *placement.Map, t *scatterPut, said func(node string) events.Status) {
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
