package nodes

import (
	"hash/fnv"
	"sync"
	"time"

	"dht/events"
)

// promises holds the acceptor's promises: for each key, the ballot below which it accepts nothing. They are kept in
// memory. Only an upper bound, the reservation, is durable, and it is written a little ahead. After a crash the
// reservation counts as promised for every key, and a proposer with a lower ballot retries with a higher one. Promising
// too much is always safe, so keys with the same hash share a promise.
type promises struct {
	store Store

	mu        sync.Mutex                // guards what follows
	floor     events.Version            // promised for every key
	keys      map[uint64]events.Version // promises above the floor, by the hash of their key
	newest    events.Version            // of all promises
	reserved  events.Version            // the durable reservation
	reserving events.Version            // the reservation that is being written, or zero
	waiting   []reservationWaiter
	sinceMap  *mapPromises // nil unless this process has adopted a map
}

// reservationWaiter is a callback that waits for the reservation to reach a version.
type reservationWaiter struct {
	until events.Version
	then  func(error)
}

const (
	// maxPromises limits the memory for promises. Beyond it the floor rises above all of them, and proposers with older
	// ballots retry.
	maxPromises = 65_536
	// reserveAhead is how far the reservation is moved beyond the ballot that needs it.
	reserveAhead = 500 * time.Millisecond
	// renewWithin is how close a ballot must come to the reservation to move it. Each move holds up the store's writes.
	renewWithin = reserveAhead / 10
)

func newPromises(s Store) *promises {
	floor := s.Reserved()
	if s.IsNew() { // it has promised nothing, and must accept old records while it refills
		floor = events.Version{}
	}
	return &promises{store: s, floor: floor, newest: floor, reserved: floor, keys: map[uint64]events.Version{}}
}

// promiseHash returns the index of key in promises.keys.
func promiseHash(key []byte) uint64 {
	h := fnv.New64a()
	_, _ = h.Write(key)
	return h.Sum64()
}

// Promised returns the ballot that the node has promised for key.
func (n *Node) Promised(key []byte) events.Version { return n.promises.of(key) }

// of returns the ballot that was promised for key.
func (p *promises) of(key []byte) events.Version {
	p.mu.Lock()
	defer p.mu.Unlock()
	return later(p.keys[promiseHash(key)], p.floor)
}

// isEmpty reports whether nothing was ever promised.
func (p *promises) isEmpty() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.newest.IsZero()
}

// promise records a ballot for key, which is above the one before.
func (p *promises) promise(key []byte, v events.Version) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.newest = later(p.newest, v)
	if len(p.keys) >= maxPromises {
		p.floor = p.newest
		p.sinceMap.absorb(p.keys)
		clear(p.keys)
	}
	if hash := promiseHash(key); v.Compare(later(p.keys[hash], p.floor)) > 0 {
		p.keys[hash] = v
	}
}

// raise promises v for every key.
func (p *promises) raise(v events.Version) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.floor, p.newest = later(p.floor, v), later(p.newest, v)
	if p.sinceMap != nil {
		p.sinceMap.floor = later(p.sinceMap.floor, v)
	}
}

// reservation returns the durable reservation.
func (p *promises) reservation() events.Version {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.reserved
}

// reserveUpTo calls then once the reservation covers v, which is usually at once.
func (p *promises) reserveUpTo(v events.Version, then func(error)) {
	p.mu.Lock()
	covered := v.Compare(p.reserved) <= 0
	if !covered {
		p.waiting = append(p.waiting, reservationWaiter{v, then})
	}
	move := p.reserving.IsZero() && v.Time().Add(renewWithin).After(p.reserved.Time())
	if move {
		p.reserving = events.LastAt(v.Time().Add(reserveAhead))
	}
	to := p.reserving
	p.mu.Unlock()
	if move {
		p.store.Reserve(to, func(err error) { p.reservationDone(to, err) })
	}
	if covered {
		then(nil)
	}
}

// reservationDone records that the reservation has reached to, and resumes the waiters.
func (p *promises) reservationDone(to events.Version, err error) {
	p.mu.Lock()
	waiting := p.waiting
	p.waiting, p.reserving = nil, events.Version{}
	if err == nil {
		p.reserved = later(p.reserved, to)
	}
	p.mu.Unlock()
	for _, w := range waiting {
		if err != nil || w.until.Compare(to) <= 0 {
			w.then(err)
		} else {
			p.reserveUpTo(w.until, w.then)
		}
	}
}
