package peers

import (
	"slices"
	"sync"
)

// Cork delays sending while several requests are being made, so that they share messages. It is safe for concurrent
// use, and the zero value is ready.
type Cork struct {
	mu     sync.Mutex // guards what follows
	held   int        // number of calls of During
	queues []Flusher  // to be flushed
}

// Flusher is a queue that a [Cork] can hold back. Its type must be comparable.
type Flusher interface{ Flush() }

// Flush flushes q, at once or else when a call of During ends.
func (c *Cork) Flush(q Flusher) {
	if !c.holds(q) {
		q.Flush()
	}
}

// During calls f, and sends the requests that it has made when it returns. A cork is shared by all goroutines: it holds
// back their requests too, and the end of any call sends all that are held back.
func (c *Cork) During(f func()) {
	c.mu.Lock()
	c.held++
	c.mu.Unlock()

	f()

	c.mu.Lock()
	c.held--
	queues := c.queues
	c.queues = nil
	c.mu.Unlock()

	for _, q := range queues {
		q.Flush()
	}
}

// holds reports whether q is corked, and if so arranges to flush it.
func (c *Cork) holds(q Flusher) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.held == 0 {
		return false
	}
	if !slices.Contains(c.queues, q) {
		c.queues = append(c.queues, q)
	}
	return true
}
