package nodes

import (
	"context"
	"time"

	"dht/events"
	"dht/events/intent"
	"dht/events/sleep"
)

// releaseWithin is how long a committed transaction may take to replace its intents on a fast network.
const releaseWithin = time.Second

// commits tracks the primary keys of transactions that have committed. If the node that runs one fails, its remaining
// writes reach no watcher until its intents are resolved. Resolving them early aborts nothing, so they do not wait for
// [Node.StaleIntents].
type commits struct {
	intents
	noted chan struct{} // signaled when a key is added
}

func newCommits() *commits {
	return &commits{intents{since: map[string]time.Time{}}, make(chan struct{}, 1)}
}

// note tracks the intent r, and returns true, if it proves a commit.
func (c *commits) note(r *events.Record, now time.Time) bool {
	var head events.Request
	if _, err := events.NextRequest(r.Value, &head); err != nil || string(head.Value) != intent.Committed {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.since[string(r.Key)] = now
	select {
	case c.noted <- struct{}{}:
	default:
	}
	return true
}

// forget stops tracking a key whose intent has been replaced.
func (c *commits) forget(key []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.since, string(key))
}

// FinishCommits passes the primary keys of stalled, committed transactions to resolve, until ctx is done. It repeats
// that while a key keeps its intent. resolve must not block.
func (n *Node) FinishCommits(ctx context.Context, resolve func(keys ...[]byte)) {
	for {
		select {
		case <-n.commits.noted:
		case <-ctx.Done():
			return
		}
		begun := n.Clock.Now()
		if sleep.For(ctx, n.members.WriteTimeout(2*releaseWithin, begun)/2) != nil {
			return
		}
		for _, key := range n.commits.removeUpTo(begun) {
			r, err := n.Store.Get(key)
			r.Key = key
			if err == nil && r.IsIntent() && n.commits.note(&r, begun) {
				resolve(key)
			}
		}
	}
}
