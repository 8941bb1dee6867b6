package client

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"

	"golang.org/x/sync/errgroup"

	"dht/events"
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

// scatterAtOnce is how many puts a scatter keeps in flight.
const scatterAtOnce = 16

// trial is a random key, and what became of its put.
type trial struct {
	key    []byte
	stored []string // nodes, as the answer says
	err    error
}

// Scatter puts count random alphanumeric keys, asks every node about each, and holds
// what they say to the rules. done is called after each key. It is
// [events.ErrUnreachable] when no node can be asked at all.
func (c *Client) Scatter(ctx context.Context, count int, done func()) (Scattered, error) {
	s := Scattered{Keys: count, ByNode: map[string]int{}}
	names, err := c.nodes(ctx, "")
	if err != nil {
		return s, err
	}
	for _, name := range names {
		s.ByNode[name] = 0
	}
	trials := make([]trial, 0, count)
	var mu sync.Mutex // held while done runs
	group, inner := errgroup.WithContext(ctx)
	group.SetLimit(scatterAtOnce)
	for i := range count {
		if inner.Err() != nil {
			break
		}
		key := []byte(rand.Text())
		s.Tried, trials = append(s.Tried, key), append(trials, trial{key: key})
		t := &trials[i]
		group.Go(func() error {
			t.stored, t.err = c.putSurely(inner, key, fmt.Appendf(nil, "value %d", i))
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

// putSurely puts again where nobody knows what became of it, and there is another
// coordinator. That is safe, for nobody else writes the key.
func (c *Client) putSurely(ctx context.Context, key, value []byte) (stored []string, err error) {
	for range scatterTries {
		result, failed := c.Put(ctx, key, value)
		stored, err = result.Holders(), failed
		if m, _ := c.known(); !errors.Is(err, events.ErrUnknown) || m == nil || m.Copies() < 2 {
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
	group.SetLimit(scatterAtOnce)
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
		if over := ended(ctx); over != nil {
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
