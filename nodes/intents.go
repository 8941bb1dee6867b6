package nodes

import (
	"bytes"
	"fmt"
	"slices"
	"sync"
	"time"

	"dht/events"
)

// intents are the keys under which this node has stored an intent, see [events.Record.IsIntent]. It remembers them so
// that the intents of a crashed node are resolved even if nobody asks for their keys. Safe for concurrent use.
type intents struct {
	mu    sync.Mutex
	since map[string]time.Time
}

// staleAfter is much longer than a commit takes.
const staleAfter = 10 * time.Second

// noteIntent remembers the key of a record that is an intent.
func (n *Node) noteIntent(r *events.Record) {
	if !r.IsIntent() {
		return
	}
	n.intents.mu.Lock()
	defer n.intents.mu.Unlock()
	n.intents.since[string(r.Key)] = n.Clock.Now()
}

// takeBefore removes and returns the keys that were noted before t.
func (in *intents) takeBefore(t time.Time) (keys [][]byte) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for key, since := range in.since {
		if since.Before(t) {
			keys = append(keys, []byte(key))
			delete(in.since, key)
		}
	}
	return keys
}

// StaleIntents lists the keys that have held an intent here for too long, in order. A key that keeps its intent is
// listed again later.
func (n *Node) StaleIntents() (stale [][]byte) {
	for keys := range slices.Chunk(n.intents.takeBefore(n.Clock.Now().Add(-staleAfter)), scanPage) {
		n.Store.GetAll(keys, func(int, int) bool { return false }, func(i int, r events.Record, _ error) {
			if r.Key = keys[i]; r.IsIntent() {
				stale = append(stale, r.Key)
				n.noteIntent(&r)
			}
		})
	}
	slices.SortFunc(stale, bytes.Compare)
	return stale
}

// isLocked reports whether a request would take an intent for a value.
func isLocked(r *events.Request, current *events.Record) bool { return current.IsIntent() && !r.Raw }

var errLocked = fmt.Errorf("%w: a transaction is changing the key; nothing was done, try again", events.ErrBusy)
