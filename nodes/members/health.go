package members

import (
	"fmt"
	"slices"
	"time"

	"dht/events"
)

// CheckQuorum returns an error unless this node reaches a majority of the voting nodes. Peers count only if they have
// sent a message and can store writes.
func (t *Table) CheckQuorum(now time.Time) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	voters := t.next.Map.Voters()
	working := 0
	for _, name := range voters {
		if name == t.self.Name || t.isWorking(name, now) {
			working++
		}
	}
	if working > len(voters)/2 {
		return nil
	}
	return fmt.Errorf("%w: only %d of the %d voting nodes can be reached and store writes: run dht status",
		events.ErrOwnerOffline, working, len(voters))
}

// isWorking reports whether a peer counts toward a quorum. The caller holds mu.
func (t *Table) isWorking(name string, now time.Time) bool {
	m := t.members[name]
	return m != nil && !m.health.Faulty() && t.presence.WasHeard(name) && t.presence.Up(name, now)
}

// SetHealth adopts the verdict of this node's next heartbeat, as the other nodes will.
func (t *Table) SetHealth(h events.Health) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.setListed(&t.next.Impaired, t.self.Name, h.Impaired())
}

// setListed adds a node to a list of the next view or removes it, and publishes the view if that is a change. The
// caller holds mu.
func (t *Table) setListed(list *[]string, name string, listed bool) {
	if slices.Contains(*list, name) == listed {
		return
	}
	*list = slices.DeleteFunc(slices.Clone(*list), func(other string) bool {
		departed := other != t.self.Name && !t.knows(other)
		return other == name || departed
	})
	if listed {
		*list = append(*list, name)
	}
	t.publish()
}
