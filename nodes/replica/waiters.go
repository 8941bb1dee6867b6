package replica

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dht/events"
)

// Resolver is what an owner needs to make listings, and at one copy all requests, wait for an intent. Its methods
// must not block.
type Resolver interface {
	// Schedule calls f after d, never on the caller's goroutine.
	Schedule(d time.Duration, f func())
	// Deadline returns the time by which r, which arrived at begun, must be answered.
	Deadline(r *events.Request, begun time.Time) time.Time
	// Patience returns how long an intent may block requests before it is resolved.
	Patience(now time.Time) time.Duration
	// HasAnswered reports whether the named node has answered any request of this one since the given time.
	HasAnswered(node string, since time.Time) bool
	// Resolve completes or aborts the transactions that lock keys, in the background.
	Resolve(keys ...[]byte)
	// AwaitCommitted waits for the end of a transaction, unless that has not committed yet. It calls reply once, within
	// the given time.
	AwaitCommitted(id events.Version, primary []byte, within time.Duration, reply func(Outlook))
	// Head completes a get without the value. It calls reply once, within the given time.
	Head(key []byte, within time.Duration, reply func(events.Answer, error))
}

// SetResolver lets requests wait for intents. Without a resolver they are refused.
func (n *Node) SetResolver(r Resolver) { n.waiters.resolver.Store(&r) }

// IntentPatience returns how long an intent may block requests before it is resolved. The node must have a resolver.
func (n *Node) IntentPatience() time.Duration {
	return (*n.waiters.resolver.Load()).Patience(n.Clock.Now())
}

// waiters holds the requests that wait for a transaction at one copy. With several copies the key's coordinator does
// that; see blocker.go in package paxos. It is safe for concurrent use.
//
// A request waits while its key holds an intent, while a transaction holds the key (see [Holds]), while an earlier
// owner may have an intent (see hiddenlocks.go), or while earlier requests for the key wait. It joins and leaves the
// key's queue only in the Decide function of its change. The store calls those in order, so the requests for a key keep
// their order:
//
//  1. [writeBatch.takeTurn] finds the key blocked, and queues the request. The reply to its message is delayed.
//  2. Once the key may be free, [waiters.check] submits the queued requests to the store again.
//  3. takeTurn lets each pass that is first in the queue. If the key is blocked again, it keeps its place.
//
// The raw requests of transactions never wait, since only they can free a key. Nor does a step, which is a transaction
// at one owner. It is refused, and its sender reads the keys again.
type waiters struct {
	node     *Node
	resolver atomic.Pointer[Resolver]
	keys     atomic.Int32 // the length of queues, so that most writes need not take mu

	mu     sync.Mutex // guards what follows, and the mutable fields of the queues and waiters
	queues map[string]*waitQueue
	count  int // of the waiters
	bytes  int // of their values
}

// These limit the waiting requests. Any further one is refused as busy.
const (
	maxWaiters     = 16_384
	maxWaiterBytes = 64 << 20
)

// PollBlocked is how often requests that wait for an intent check on it.
const PollBlocked = 50 * time.Millisecond

// waitQueue is the requests that wait for one key.
type waitQueue struct {
	key     []byte
	waiting []*waiter
	holds   Holds
	blocker Blocker
	search  lockSearch

	woken   bool // a call of check is due at once
	polling bool // one is due within PollBlocked
}

// Blocker tracks how long an intent has blocked a key.
type Blocker struct {
	Version events.Version
	since   time.Time // when it began to block, or was last reported as overdue
}

// IsOverdue reports whether the intent with version v, which has been there since at least the time begun, is to be
// resolved now. That is once in each period of patience.
func (b *Blocker) IsOverdue(v events.Version, begun, now time.Time, patience time.Duration) bool {
	if b.Version != v {
		b.Version = v
		b.since = begun
	}
	if now.Sub(b.since) < patience {
		return false
	}

	b.since = now
	return true
}

// waiter is a request in the queue of its key, or in two queues for a rename.
type waiter struct {
	batch    *writeBatch // the message, whose reply waits for the answer
	entry    int
	owner    int // the node's rank among the key's owners
	deadline time.Time
	answer   events.Answer

	queues      []*waitQueue // nil once it has left them
	resubmitted bool         // it is on its way to its Decide function
}

func (w *waiter) request() *events.Request { return &w.batch.reqs[w.entry] }

// finish answers a request that has left its queues.
func (w *waiter) finish(a events.Answer) {
	w.answer = a
	w.batch.replyIfComplete()
}

// canWait reports whether requests wait here for intents, instead of being refused.
func (n *nodeUnderMap) canWait() bool { return n.Map.Copies() == 1 && n.waiters.resolver.Load() != nil }

// takeTurn reports whether entry i may be decided now. r is its request, or one update of its step. locked reports
// whether a key of r holds an intent. An entry that may not be decided is queued if it can wait.
func (b *writeBatch) takeTurn(i int, r *events.Request, locked bool) bool {
	ws := &b.node.waiters
	if !locked && !r.Reserve && ws.keys.Load() == 0 && !b.node.mayHideLock(b.op, r) {
		return true
	}

	ws.mu.Lock()
	defer ws.mu.Unlock()
	q := ws.queues[string(r.Key)]

	switch {
	case r.Raw:
		if q != nil {
			q.holds.End(r)
			b.freed = append(b.freed, q)
		}
		return true
	case b.reqs[i].Update == events.UpdateStep:
		return !locked && (q == nil || !q.holds.Any())
	case locked, b.node.awaitsSearch(q, b.op, r),
		q.blocks(r, b.repeats), ws.queues[string(otherKey(r))].blocks(r, b.repeats):
		ws.keep(b, i)
		return false
	}

	if w := b.repeats; w != nil {
		b.freed = append(b.freed, w.queues...)
		ws.remove(w)
	}
	if r.Reserve && r.Update == events.UpdateRead {
		ws.hold(r)
	}
	return true
}

// hold begins the hold that r requests. The caller holds mu.
func (ws *waiters) hold(r *events.Request) {
	// The hold must last until the transaction's write arrives, which slow links and disks delay.
	now := ws.node.Clock.Now()
	lasts := PollBlocked + ws.node.members.WriteTimeout(0, now)/8
	if !r.Priority.IsZero() {
		lasts = HoldTimeout(ws.node.IntentPatience(), ws.node.members.MaxDistance(now))
	}

	q := ws.queueOf(r.Key)
	expire := q.holds.Begin(r)
	ws.node.ExpireHold(r, lasts, (*ws.resolver.Load()).Schedule, func() {
		ws.mu.Lock()
		defer ws.mu.Unlock()
		expire()
		if len(q.waiting) > 0 {
			ws.wakeLocked(q)
		} else {
			ws.pollOrDrop(q)
		}
	})
}

// mustYield reports whether r fails because of a hold on its key, which has no intent; see [Holds.Refuses].
func (ws *waiters) mustYield(r *events.Request) bool {
	if !r.Raw || ws.keys.Load() == 0 {
		return false
	}

	ws.mu.Lock()
	defer ws.mu.Unlock()
	q := ws.queues[string(r.Key)]
	return q != nil && q.holds.Refuses(r)
}

// otherKey returns the second key of a rename, and nil for any other request.
func otherKey(r *events.Request) []byte {
	if r.Update != events.UpdateRename || string(r.Other) == string(r.Key) {
		return nil
	}
	return r.Other
}

// blocks reports whether r has to wait for a hold or an earlier request. w is its place in the queue, or nil if it is
// new. q may be nil.
func (q *waitQueue) blocks(r *events.Request, w *waiter) bool {
	switch {
	case q == nil:
		return false
	case q.holds.Any():
		return !q.holds.Admits(r)
	}
	return len(q.waiting) > 0 && q.waiting[0] != w
}

// keep makes entry i of b wait, unless too many requests do. The caller holds mu.
func (ws *waiters) keep(b *writeBatch, i int) {
	if w := b.repeats; w != nil {
		w.resubmitted = false
		b.stillWaits = true
		return
	}

	r := &b.reqs[i]
	if ws.count >= maxWaiters || ws.bytes+len(r.Value) > maxWaiterBytes {
		return
	}
	ws.count++
	ws.bytes += len(r.Value)

	w := &waiter{batch: b, entry: i, owner: b.answers[i].Owner, deadline: (*ws.resolver.Load()).Deadline(r, b.start)}
	for _, key := range [][]byte{r.Key, otherKey(r)} {
		if key != nil {
			q := ws.queueOf(key)
			q.waiting = append(q.waiting, w)
			w.queues = append(w.queues, q)
			if len(q.waiting) == 1 {
				ws.wakeLocked(q) // a request that waits for a node which is down fails at once
			}
		}
	}
	b.waiters = append(b.waiters, w)
	b.unanswered.Add(1)
}

// queueOf returns the queue of key, and creates it if necessary. The caller holds mu.
func (ws *waiters) queueOf(key []byte) *waitQueue {
	q := ws.queues[string(key)]
	if q == nil {
		q = &waitQueue{key: slices.Clone(key)}
		ws.queues[string(key)] = q
		ws.keys.Add(1)
	}
	return q
}

// remove takes w out of its queues, if it is still there. The caller holds mu.
func (ws *waiters) remove(w *waiter) {
	if w.queues == nil {
		return
	}

	for _, q := range w.queues {
		if i := slices.Index(q.waiting, w); i == 0 { // the usual case, which must not move the whole queue
			q.waiting = q.waiting[1:]
		} else {
			q.waiting = slices.Delete(q.waiting, i, i+1)
		}
	}
	w.queues = nil
	ws.count--
	ws.bytes -= len(w.request().Value)
}

// wake has queues checked at once, because their keys may be free.
func (ws *waiters) wake(queues []*waitQueue) {
	if len(queues) == 0 {
		return
	}

	ws.mu.Lock()
	defer ws.mu.Unlock()
	for _, q := range queues {
		ws.wakeLocked(q)
	}
}

func (ws *waiters) wakeLocked(q *waitQueue) { ws.checkAfter(0, q, &q.woken) }

// checkAfter calls check after d, unless the flag isDue shows that such a call is due already. The caller holds mu.
func (ws *waiters) checkAfter(d time.Duration, q *waitQueue, isDue *bool) {
	if *isDue {
		return
	}

	*isDue = true
	(*ws.resolver.Load()).Schedule(d, func() {
		ws.mu.Lock()
		*isDue = false
		ws.mu.Unlock()
		ws.check(q)
	})
}

// check submits the requests of q again if their key is free. It answers those that cannot wait any longer, and
// resolves an intent that stays too long.
func (ws *waiters) check(q *waitQueue) {
	resolver := *ws.resolver.Load()
	n := ws.node.current.Load()
	now := n.Clock.Now()
	// After an error the key counts as free, so that each request meets that error itself.
	record, _ := n.Store.Get(q.key)
	record.Key = q.key
	missing := n.missingNode(&record, func(name string) bool { return !n.members.Up(name, now) })
	lockedAt := n.intents.notedAt(q.key, now)
	patience := resolver.Patience(now)
	ws.continueSearch(q, n, now)

	ws.mu.Lock()
	isFreeFor := func(w *waiter) bool { return !record.IsIntent() && !q.holds.Blocks(w.request()) }
	var ready, failed []*waiter
	for _, w := range slices.Clone(q.waiting) {
		switch {
		case w.resubmitted:
		case missing != "", !now.Before(w.deadline):
			ws.remove(w)
			failed = append(failed, w)
		case w.batch.node.Map == n.Map && n.awaitsSearch(q, w.batch.op, w.request()):
		case isFreeFor(w), w.batch.node.Map != n.Map: // under a superseded map it is refused, and its sender retries
			w.resubmitted = true
			ready = append(ready, w)
		}
	}
	overdue := record.IsIntent() && len(q.waiting) > 0 && q.blocker.IsOverdue(record.Version, lockedAt, now, patience)
	ws.pollOrDrop(q)
	ws.mu.Unlock()

	// A node that hangs counts as down only after the requests have timed out. But it has not answered the attempt to
	// resolve the intent.
	resolvedAt := lockedAt.Add(patience)
	hangs := func(name string) bool { return now.After(resolvedAt) && !resolver.HasAnswered(name, resolvedAt) }
	if missing == "" && len(failed) > 0 {
		missing = n.missingNode(&record, hangs)
	}

	for _, w := range failed {
		w.finish(w.batch.node.answerBlocked(w.request(), w.owner, &record, missing))
	}
	for _, w := range ready {
		ws.resubmit(w)
	}
	if overdue {
		resolver.Resolve(q.key)
	}
}

// pollOrDrop schedules the next check of q, or drops q if it has no use any more. The caller holds mu.
func (ws *waiters) pollOrDrop(q *waitQueue) {
	switch {
	case len(q.waiting) > 0:
		ws.checkAfter(PollBlocked, q, &q.polling)
	case q.holds.Any(): // the end of the hold drops q
	case ws.queues[string(q.key)] == q:
		delete(ws.queues, string(q.key))
		ws.keys.Add(-1)
	}
}

// resubmit passes the request of w to the store again, under the map under which it has arrived.
func (ws *waiters) resubmit(w *waiter) {
	first := w.batch
	b := first.node.newBatch(first.op, first.reqs[w.entry:][:1], first.start, nil)
	b.repeats = w
	b.isInternal = true
	b.reply = func(answers []events.Answer) {
		if b.stillWaits {
			return
		}

		// A request that was refused before its turn, as for being late, is still in its queues.
		ws.mu.Lock()
		for _, q := range w.queues {
			ws.wakeLocked(q)
		}
		ws.remove(w)
		ws.mu.Unlock()
		w.finish(answers[0])
	}
	b.submit(nil)
}
