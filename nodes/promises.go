package nodes

import (
	"sync"
	"time"

	"dht/events"
)

// promises are what the node has promised to coordinators, at several copies: to store
// nothing for a key that is older. They live in memory. What they never exceed is
// durable, reserved a little ahead; after a crash all keys are promised up to there, and who
// asks for less is told, and stamps above.
type promises struct {
	store Store

	mu        sync.Mutex                // guards what follows
	floor     events.Version            // promised for every key
	keys      map[string]events.Version // what was promised for them, above the floor
	newest    events.Version            // of all promises
	reserved  events.Version            // how far versions may be promised
	reserving events.Version            // how far that is being moved; zero: it is not
	waiting   []reservationWaiter
}

// reservationWaiter waits until versions up to one may be promised.
type reservationWaiter struct {
	until events.Version
	then  func(error)
}

const (
	// maxPromises bounds the memory that promises take. Where there are more, the floor
	// rises above them all: coordinators whose stamps are older have to stamp anew.
	maxPromises = 65_536
	// reserveAhead is how far ahead of what is promised the durable mark is moved.
	reserveAhead = 500 * time.Millisecond
)

func newPromises(s Store) *promises {
	floor := s.Reserved()
	if s.IsNew() { // it has promised nothing, and is to take records of any age
		floor = events.Version{}
	}
	return &promises{store: s, floor: floor, newest: floor, reserved: floor, keys: map[string]events.Version{}}
}

// Promised is the newest version for which the node has promised to store nothing older
// under key.
func (n *Node) Promised(key []byte) events.Version { return n.promises.of(key) }

// of is what was promised for a key.
func (p *promises) of(key []byte) events.Version {
	p.mu.Lock()
	defer p.mu.Unlock()
	return later(p.keys[string(key)], p.floor)
}

// isEmpty reports whether nothing was ever promised.
func (p *promises) isEmpty() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.newest.IsZero()
}

// promise promises v for a key, which is above what was promised before.
func (p *promises) promise(key []byte, v events.Version) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.newest = later(p.newest, v)
	if len(p.keys) >= maxPromises {
		p.floor = p.newest
		clear(p.keys)
	}
	if v.Compare(p.floor) > 0 {
		p.keys[string(key)] = v
	}
}

// raise promises v for every key.
func (p *promises) raise(v events.Version) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.floor, p.newest = later(p.floor, v), later(p.newest, v)
}

// reservation is how far versions may be promised.
func (p *promises) reservation() events.Version {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.reserved
}

// reserveUpTo calls then when versions up to v may be promised: mostly at once.
func (p *promises) reserveUpTo(v events.Version, then func(error)) {
	p.mu.Lock()
	covered := v.Compare(p.reserved) <= 0
	if !covered {
		p.waiting = append(p.waiting, reservationWaiter{v, then})
	}
	move := p.reserving.IsZero() && v.Time().Add(reserveAhead/2).After(p.reserved.Time())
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

// reservationDone takes note that the durable mark is at to, and lets those go on that waited.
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
