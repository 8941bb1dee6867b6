package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/zeebo/xxh3"

	"dht/client/internal/moment"
	"dht/events"
)

// A dump reads each key at another moment, so it can miss a value that a program moves from one key to another. A past
// state has no such gap, but the nodes read their whole journals for it, and the client holds all keys in memory. A
// snapshot combines the two:
//
//  1. It takes a checkpoint, and starts a dump.
//  2. It holds the items back, a few megabytes at a time, and asks the nodes which keys they have touched since that
//     checkpoint. The other items have been current all along, and are yielded.
//  3. At the end, it reads the touched keys that it has not yielded from the past state at the snapshot's moment.
//
// That moment is the checkpoint of the first step 2, not that of step 1. A transaction may straddle a checkpoint, so
// that one key seems untouched although it has the new value. By the second checkpoint, that transaction is certain to
// be part of the state.

// Snapshot is like [Client.Dump] for the whole cluster, but yields the keys as they were at one moment during the call.
// That state has every write that was acknowledged before the call, and each transaction completely or not at all. It
// may lack keys that expire during the call.
//
// A snapshot needs the history of a majority of each key's owners. Once it lacks that, it calls degraded with the
// cause, such as [ErrNoHistory], and continues as a plain dump.
func (c *Client) Snapshot(ctx context.Context, prefix []byte, degraded func(cause error)) iter.Seq2[Item, error] {
	return func(yield func(Item, error) bool) {
		s := snapshot{client: c, ctx: ctx, yield: yield, degraded: degraded}
		s.touched = map[xxh3.Uint128][]byte{}

		var err error
		s.history, s.checked, err = c.beginSnapshot(ctx, prefix)
		s.degradeOn(err)

		for item, err := range c.Dump(ctx, "", prefix) {
			if !s.add(item, err) {
				return
			}
		}
		if s.release() {
			s.finish()
		}
	}
}

// snapshot is the state of [Client.Snapshot]. Its methods return false when the caller has stopped the iteration.
type snapshot struct {
	client   *Client
	ctx      context.Context
	yield    func(Item, error) bool
	degraded func(cause error)

	history moment.History
	isPlain bool      // history has failed, so items pass unchecked
	moment  time.Time // zero before the first release
	checked time.Time // up to when touched is complete

	held      []Item
	heldBytes int

	// Hashes stand for the keys, because a snapshot may have millions of long ones.
	touched map[xxh3.Uint128][]byte
	yielded []xxh3.Uint128
}

const (
	maxHeldBytes = 4 << 20 // of the items that wait for a check, which takes several round trips to all nodes
	heldOverhead = 100     // the memory of an Item, without its key and value
)

func (s *snapshot) degradeOn(err error) {
	if err != nil && !s.isPlain {
		s.isPlain = true
		s.degraded(err)
	}
}

// add takes the next element of the dump.
func (s *snapshot) add(item Item, err error) bool {
	if err != nil {
		return s.yield(item, err)
	}

	s.held = append(s.held, item)
	s.heldBytes += heldOverhead + len(item.Key) + len(item.Value)
	return (s.heldBytes < maxHeldBytes && !s.isPlain) || s.release()
}

// release yields the held items that have not been touched.
func (s *snapshot) release() bool {
	if !s.isPlain {
		s.degradeOn(s.findTouched())
	}

	for _, item := range s.held {
		id := xxh3.Hash128(item.Key)
		if s.isPlain {
			delete(s.touched, id)
		} else if s.touched[id] == nil {
			s.yielded = append(s.yielded, id)
		} else {
			continue
		}

		if !s.yield(item, nil) {
			return false
		}
	}

	clear(s.held)
	s.held = s.held[:0]
	s.heldBytes = 0
	return true
}

// findTouched adds the keys that the nodes have touched since the last check.
func (s *snapshot) findTouched() (err error) {
	s.checked, err = s.history.Touched(s.ctx, s.checked, func(key []byte) {
		if id := xxh3.Hash128(key); s.touched[id] == nil {
			s.touched[id] = bytes.Clone(key)
		}
	})

	if s.moment.IsZero() {
		s.moment = s.checked
	}
	return err
}

// finish yields the touched keys that are still missing: from history if it can, and otherwise as they are now.
func (s *snapshot) finish() {
	for _, id := range s.yielded {
		delete(s.touched, id)
	}

	if !s.isPlain && len(s.touched) > 0 && !s.yieldPast() {
		return
	}
	if s.isPlain {
		s.yieldPresent()
	}
}

// yieldPast yields the touched keys as they were at the snapshot's moment, and forgets those.
func (s *snapshot) yieldPast() bool {
	keys := slices.Collect(maps.Values(s.touched))
	for record, err := range s.history.Past(s.ctx, s.moment, keys) {
		if err != nil {
			s.degradeOn(err)
			break
		}

		delete(s.touched, xxh3.Hash128(record.Key))

		item := itemOf(record)
		if m, _ := s.client.cachedMap(); m != nil {
			item.Node = m.NodeName(m.Owners(item.Key, nil)[0])
		}
		if !s.yield(item, nil) {
			return false
		}
	}
	return true
}

// yieldPresent yields the current values of the touched keys.
func (s *snapshot) yieldPresent() {
	const batchSize = 64 // each value may have a megabyte
	for keys := range slices.Chunk(slices.Collect(maps.Values(s.touched)), batchSize) {
		for i, r := range s.client.GetMany(s.ctx, keys) {
			proceed := true
			if r.Err == nil {
				item := Item{Key: keys[i], Value: r.Value, Version: r.Version, Expires: r.Expires, Node: r.Node}
				proceed = s.yield(item, nil)
			} else if !errors.Is(r.Err, events.ErrNotFound) {
				proceed = s.yield(Item{}, fmt.Errorf("%q: %w", keys[i], r.Err))
			}
			if !proceed {
				return
			}
		}
	}
}
