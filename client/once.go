package client

import (
	"hash/maphash"

	"dht/events"
)

// Once filters out duplicate events. If a key has several copies, each owner publishes an event for the same change. A
// Once is not safe for concurrent use.
//
// Deprecated: Use [Client.Watch], which reports each change once, when a quorum has it. Once cannot tell a new write
// from an old record that was copied to another node, and has to guess by the record's age.
type Once struct {
	seed maphash.Seed
	seen map[changeID]struct{}
	ring []changeID // the keys of seen; the oldest is at next
	next int
}

// changeID identifies the write or the expiry of a record. key is the hash of the record's key.
type changeID struct {
	key     uint64
	version events.Version
	expired bool
}

const (
	// maxRemembered is the number of changes remembered. One owner may store a change well after the others.
	maxRemembered = 16_384
	// maxWriteAge is the age beyond which a stored record cannot belong to a put or delete that is still in flight.
	maxWriteAge = 2 * events.MaxAge
)

// NewOnce returns an empty filter.
func NewOnce() *Once {
	return &Once{seed: maphash.MakeSeed(), seen: map[changeID]struct{}{}}
}

// IsNew reports whether e is the first event of its change. e must be a put, delete or expire event. An event for an
// old record that was merely copied to a node is not new.
func (o *Once) IsNew(e *events.Event) bool {
	c := changeID{maphash.Bytes(o.seed, e.Key), e.Version, e.Type == events.EventExpire}
	isCopy := !c.expired && e.ID.Time().Sub(e.Version.Time()) > maxWriteAge
	if _, known := o.seen[c]; known || isCopy {
		return false
	}

	// Remember the change. Once the ring is full, it takes the place of the oldest.
	o.seen[c] = struct{}{}
	if len(o.ring) < maxRemembered {
		o.ring = append(o.ring, c)
		return true
	}
	delete(o.seen, o.ring[o.next])
	o.ring[o.next] = c
	o.next = (o.next + 1) % maxRemembered
	return true
}
