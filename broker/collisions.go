package broker

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats-server/v2/server"
)

// collisionWindow is how long a collision is remembered. The servers dial again after about a second.
const collisionWindow = 3 * time.Second

// Collided returns the names of the servers to which a duplicate route was closed in the last seconds. Two servers that
// dial each other at the same time may close both routes, so these servers are running even if they are not joined.
func (b *Broker) Collided() []string { return b.log.collisions.recent(time.Now()) }

// collisions records when a duplicate route to each server was last closed.
type collisions struct {
	mu   sync.Mutex
	last map[string]time.Time
}

// observe inspects a notice of the server, such as "Router connection closed: Duplicate Route - Remote: b, Host: …".
func (c *collisions) observe(notice string, now time.Time) {
	_, tags, ok := strings.Cut(notice, server.DuplicateRoute.String()+" - Remote: ")
	if !ok {
		return
	}
	name, _, _ := strings.Cut(tags, ", ")

	c.mu.Lock()
	defer c.mu.Unlock()
	c.expire(now)
	c.last[name] = now
}

func (c *collisions) recent(now time.Time) []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.expire(now)
	return slices.Collect(maps.Keys(c.last))
}

func (c *collisions) expire(now time.Time) {
	maps.DeleteFunc(c.last, func(_ string, at time.Time) bool { return now.Sub(at) > collisionWindow })
}
