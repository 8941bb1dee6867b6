package replay

import (
	"maps"
	"math"
	"sync"

	"dht/nodes/history"
)

// TouchedSince calls visit for each key with prefix of which a node may have stored a line after a time. That includes
// every key that was written, deleted or locked since, and also copies. visit may get a key several times, is never
// called concurrently, and must not retain the key.
//
// It fails if too few nodes can answer to rule out other writes. Unlike [Cluster.WritesSince], it reads only the end of
// each journal, so its cost does not grow with the number of stored keys.
func (c Cluster) TouchedSince(since int64, prefix []byte, visit func(key []byte)) error {
	ts, err := c.openTails()
	if err != nil {
		return err
	}

	var mu sync.Mutex
	for _, t := range ts.all {
		t.admit = func(lines []history.Line) []history.Line {
			mu.Lock()
			defer mu.Unlock()
			for i := range lines {
				if lines[i].Latest > since {
					visit(lines[i].Key)
				}
			}
			return nil
		}
	}

	hasMore := func(t *tail) bool { return t.reached.Latest > since }
	for ts.step(hasMore, func(t *tail) { t.readPage(history.Query{Prefix: prefix}) }) {
	}
	return ts.checkCover(since, prefix)
}

// checkCover returns an error if a write after since of a key with prefix may be in none of the tails.
func (ts *tails) checkCover(since int64, prefix []byte) error {
	missing := maps.Clone(ts.missing)
	for _, t := range ts.all {
		// A node that has cut busy keys from its history has all keys only from WholeSince on.
		if t.err != nil {
			missing[t.node] = t.err
		} else if start := max(t.first.Since, t.first.WholeSince); start > since {
			missing[t.node] = tooEarlyError{t.node, start}
		}
	}

	if len(neededNodes(ts.layouts(), since, math.MaxInt64, prefix, missing)) > 0 {
		return causes(missing)
	}
	return nil
}
