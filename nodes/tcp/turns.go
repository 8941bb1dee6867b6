package tcp

import "sync"

// groupCommit queues the units of this node that share a key, so that they are written together. Otherwise each of many
// clients that change a key at once would wait for the disk alone, and disturb the others. Safe for concurrent use.
type groupCommit struct {
	mu     sync.Mutex
	queues map[string]*turnQueue // by level and key, while a session writes that key
}

// turnQueue holds the units that wait for the session which writes.
type turnQueue struct {
	names   []string // under which it is found
	waiting []*unit
}

// maxTogether is how many units are written together.
const maxTogether = 64

// join returns a queue when it is the turn of the unit's own session to write. It returns nil when another session has
// written the unit with its own.
func (t *groupCommit) join(u *unit) *turnQueue {
	if len(u.keys) <= fewKeys { // a larger unit fills a write by itself
		group := string(u.session.level)             // all want as many owners
		if user := u.session.user; !user.Owns(nil) { // an error that they share may name a key
			group += "/" + user.Name
		}
		for _, key := range u.keys {
			u.names = append(u.names, group+" "+string(key))
		}
	}
	t.mu.Lock()
	for _, name := range u.names {
		if q := t.queues[name]; q != nil {
			u.turn = make(chan *turnQueue, 1)
			q.waiting = append(q.waiting, u)
			t.mu.Unlock()
			return <-u.turn
		}
	}
	defer t.mu.Unlock()
	q := &turnQueue{}
	t.claim(q, u)
	return q
}

// claim leads those keys of a unit to q that have no queue. mu must be held.
func (t *groupCommit) claim(q *turnQueue, u *unit) {
	for _, name := range u.names {
		if t.queues[name] == nil {
			t.queues[name], q.names = q, append(q.names, name)
		}
	}
}

// take returns some of the units that wait.
func (t *groupCommit) take(q *turnQueue, most int) []*unit {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := min(len(q.waiting), most)
	taken := q.waiting[:n:n]
	q.waiting = q.waiting[n:]
	for _, u := range taken {
		t.claim(q, u)
	}
	return taken
}

// leave hands the queue to the next session.
func (t *groupCommit) leave(q *turnQueue) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, name := range q.names {
		delete(t.queues, name)
	}
	if len(q.waiting) == 0 {
		return
	}
	next := q.waiting[0]
	q.names, q.waiting = q.names[:0], q.waiting[1:]
	t.claim(q, next)
	next.turn <- q
}
