package coordinator

import "sync"

// cork holds back requests while several are made in one go, so that they share messages. Safe
// for concurrent use; the zero value holds nothing.
type cork struct {
	mu     sync.Mutex // guards what follows
	held   int        // how many go on making requests
	queues []*queue   // in which some wait
}

// during lets what f asks for share messages, which leave when f has returned.
func (c *cork) during(f func()) {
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
		q.flush()
	}
}

// holds reports whether what waits in q, whose mutex is held, leaves later.
func (c *cork) holds(q *queue) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.held == 0 {
		return false
	}
	if last := len(c.queues) - 1; last < 0 || c.queues[last] != q {
		c.queues = append(c.queues, q)
	}
	return true
}
