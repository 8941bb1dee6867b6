package txn

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"dht/events"
)

// admission makes wide transactions, which have many keys, take turns. If too many locked their keys at once, the locks
// would time out, and the retries would only add to the load. A transaction waits before it has read or locked
// anything, so safety does not depend on this. It is safe for concurrent use.
type admission struct {
	mu       sync.Mutex
	admitted int       // keys of the transactions that have a turn
	waiting  []*ticket // in order of arrival; each has a caller that is blocked, which bounds their number
}

// ticket is a wide transaction's request for a turn.
type ticket struct {
	keys    int
	limit   int           // for admission.admitted, including keys
	granted chan struct{} // closed when it has its turn
}

const (
	// minWideKeys is the least number of keys in a wide transaction.
	minWideKeys = 33
	// wideKeysPerStep is how many keys are admitted at once for each stepTime that a write takes. Transactions that
	// wait for a far quorum or a slow disk leave the processors idle.
	wideKeysPerStep = 2 * MaxGroupKeys
	stepTime        = 10 * time.Millisecond
	// maxTurn ends the turn of a transaction that waits for a locked key, so that it does not hold up the others.
	maxTurn = time.Second
	// maxTurnWait limits the wait for a turn. Unlike other timeouts it does not grow on an overloaded machine, where
	// the queue is longest.
	maxTurnWait = 10 * time.Second
)

var errNoTurn = fmt.Errorf("%w: too many transactions with over %d keys are waiting; nothing was done: "+
	"try again, or send fewer at a time", events.ErrBusy, minWideKeys-1)

// admit waits until t may begin, and returns a function that ends its turn. After an error, that does nothing.
func (m *Manager) admit(t *Txn) (end func(), err error) {
	keys := len(t.Keys) + t.Includes
	if keys < minWideKeys || !m.node.Map().Copies().Replicated() {
		return func() {}, nil
	}

	ticket := &ticket{
		keys:    min(keys, MaxGroupKeys), // so that one of any size fits the limit
		limit:   wideKeysPerStep * int(1+m.writeTime(t.Keys[0])/stepTime),
		granted: make(chan struct{}),
	}
	m.wide.request(ticket)
	m.coordinator.Await(ticket.granted, maxTurnWait)
	if m.wide.withdraw(ticket) {
		return func() {}, errNoTurn
	}

	release := sync.OnceFunc(func() { m.wide.release(ticket) })
	stop := m.coordinator.Proposer.After(maxTurn, release)
	return func() {
		stop()
		release()
	}, nil
}

// writeTime estimates how long a write of key waits for the network and the disk.
func (m *Manager) writeTime(key []byte) time.Duration {
	cluster := m.node.Map()
	var distances []time.Duration
	for _, name := range cluster.Names(cluster.Owners(key, nil)) {
		distances = append(distances, m.coordinator.Proposer.Router.Link(name).Distance())
	}

	slices.Sort(distances)
	return distances[len(distances)/2] + m.node.SyncTime() // the farthest owner of the nearest majority
}

// request queues t, and grants it its turn if that is due.
func (a *admission) request(t *ticket) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.waiting = append(a.waiting, t)
	a.grant()
}

// withdraw removes t from the queue. It reports false if t has got its turn instead.
func (a *admission) withdraw(t *ticket) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	i := slices.Index(a.waiting, t)
	if i < 0 {
		return false
	}

	a.waiting = slices.Delete(a.waiting, i, i+1)
	a.grant()
	return true
}

// release ends the turn of t.
func (a *admission) release(t *ticket) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.admitted -= t.keys
	a.grant()
}

// grant gives turns to the first waiting transactions, as far as they fit. The caller holds mu.
func (a *admission) grant() {
	for len(a.waiting) > 0 && a.admitted+a.waiting[0].keys <= a.waiting[0].limit {
		a.admitted += a.waiting[0].keys
		close(a.waiting[0].granted)
		a.waiting = a.waiting[1:]
	}
}
