package replica

import (
	"errors"
	"slices"
	"time"

	"dht/events"
	"dht/nodes/placement"
)

// A put or delete at one copy normally ignores the key's earlier owners, because it replaces whatever they have. After
// a change from several copies, they may have the lock of a staged transaction, which has been acknowledged although
// no record says that it has committed. The put would hide that lock, and the transaction's other keys would be rolled
// back. So until the keys have moved, such a write first waits for a get, which resolves any lock; see [waiters].

// lockSearch is the state of that get for one key.
type lockSearch struct {
	isRunning bool
	doneUnder *placement.Map // no earlier owner has a lock, and none can store one under this map
	err       error          // of the last one, until the waiting requests have got it
}

// mayHideLock reports whether r, which is part of a message for op, must wait for a [lockSearch].
func (n *nodeUnderMap) mayHideLock(op events.Op, r *events.Request) bool {
	v := n.members.View()
	if len(v.Earlier) == 0 || op == events.OpUpdate || r.Update != "" || r.Raw {
		return false
	}

	hadCopies := slices.ContainsFunc(v.Earlier, func(m *placement.Map) bool { return m.Copies().Replicated() })
	return hadCopies && len(v.AlsoAsk(r.Key)) > 0
}

// awaitsSearch reports whether r still waits for the search of q, which may be nil. The caller holds the mutex of q.
func (n *nodeUnderMap) awaitsSearch(q *waitQueue, op events.Op, r *events.Request) bool {
	return (q == nil || q.search.doneUnder != n.Map) && n.mayHideLock(op, r)
}

// continueSearch refuses the requests of q whose search has failed, or starts a search if some need one.
func (ws *waiters) continueSearch(q *waitQueue, n *nodeUnderMap, now time.Time) {
	ws.mu.Lock()
	var awaiting []*waiter
	for _, w := range q.waiting {
		if !w.resubmitted && !q.search.isRunning && n.awaitsSearch(q, w.batch.op, w.request()) {
			awaiting = append(awaiting, w)
		}
	}

	err := q.search.err
	q.search.err = nil
	if err != nil {
		for _, w := range awaiting {
			ws.remove(w)
		}
	}
	starts := err == nil && len(awaiting) > 0
	q.search.isRunning = q.search.isRunning || starts
	ws.mu.Unlock()

	if starts {
		// The search ends early enough for the request to get its error, which names the node that is needed.
		ws.search(q, n.Map, max(awaiting[0].deadline.Sub(now)*3/4, time.Millisecond))
		return
	}
	for _, w := range awaiting {
		w.finish(n.refuseAsOwner(w.owner, err))
	}
}

// search runs the search of q, and then has q checked.
func (ws *waiters) search(q *waitQueue, m *placement.Map, within time.Duration) {
	(*ws.resolver.Load()).Head(q.key, within, func(_ events.Answer, err error) {
		if errors.Is(err, events.ErrCorrupt) { // a put is how a damaged value is replaced
			err = nil
		}

		ws.mu.Lock()
		defer ws.mu.Unlock()
		q.search = lockSearch{err: err}
		if err == nil {
			q.search.doneUnder = m
		}
		ws.wakeLocked(q)
	})
}
