package members

import (
	"slices"
	"time"

	"dht/events"
	"dht/events/link"
)

// strangerInterval is how often a stranger, a node outside the map, is queried while it uses another map.
//
// If a stranger reports a newer map, a key that is absent here may exist under that map. So this node treats absent
// keys as uncertain for the time doubtFor; see [Table.RecordNewerMap]. The interval is well below doubtFor, so that the
// next answer renews the doubt before it ends.
const strangerInterval = 5 * time.Second

// stranger identifies a process outside the map, and the map that it uses.
type stranger struct {
	run   events.Version
	mapID events.MapID
}

// NeedsQuery reports whether to query the sender of a heartbeat on the bus, after [Table.Beat] has found no change in
// that heartbeat. A member is queried until it has answered on the bus. A node outside the map is queried once in each
// strangerInterval, if it may be in conflict with this node.
func (t *Table) NeedsQuery(b events.Beat, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case b.Going, b.Node == t.self.Name:
		return false
	case t.knows(b.Node):
		return !t.member(b.Node).answered[events.PathNATS]
	// A node outside the map that uses this node's map is waiting to join, or has left, and needs no query. The
	// exception is the doubter, a process that has reported a newer map before. Its answer ends the doubt about absent
	// keys.
	case b.Map == t.next.Map.ID() && b.Run != t.doubter:
		return false
	}
	return t.strangers.addIfNew(stranger{b.Run, b.Map}, now)
}

// Knows reports whether name is another node of a map that is still in use.
func (t *Table) Knows(name string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.knows(name)
}

// HasMet reports whether the given process of a member has answered a query on the bus.
func (t *Table) HasMet(name string, run events.Version) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.members[name]
	return m != nil && m.run == run && m.answered[events.PathNATS]
}

// HeardOnBus reports whether any message of a member has arrived on the bus.
func (t *Table) HeardOnBus(name string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.members[name].sentSince(events.PathNATS, time.Time{})
}

// Leaves returns the other members that are known to be leaves.
func (t *Table) Leaves() []string {
	return t.filter(func(m *member) bool { return m != nil && m.beatInterval.IsLeaf() })
}

// Signers returns the other members that have reported to hold the CA key.
func (t *Table) Signers() []string {
	return t.filter(func(m *member) bool { return m != nil && m.hasCAKey })
}

// WithoutHeartbeat returns the other members from which no heartbeat has arrived on the bus since the given time.
func (t *Table) WithoutHeartbeat(since time.Time) []string {
	return t.filter(func(m *member) bool { return m == nil || m.lastBeat.Before(since) })
}

// filter returns the other members for which keep returns true. Its argument is nil for a member that has sent nothing.
func (t *Table) filter(keep func(*member) bool) []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.DeleteFunc(t.next.others(), func(name string) bool { return !keep(t.members[name]) })
}

// measured is like [Table.Link], but never stores a new estimate, so the result is only for reading. It does not take
// the mutex.
func (t *Table) measured(name string) *link.Estimate {
	if e, ok := t.links.Load(name); ok {
		return e.(*link.Estimate)
	}
	return &link.Estimate{}
}

// LeavesBehind returns the leaf nodes among [View.Behind], which may still use an earlier map. They receive no
// heartbeats that would show the change. A leaf is recognized by its longer heartbeat interval.
func (t *Table) LeavesBehind() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(t.View().Behind), func(name string) bool {
		m := t.members[name]
		return m == nil || !m.beatInterval.IsLeaf()
	})
}

// Silent returns, in map order, the other nodes that have sent nothing on path since the given time. An empty path
// matches all.
func (t *Table) Silent(path events.LinkPath, since time.Time) (names []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, name := range t.next.Map.Names(nil) {
		if name != t.self.Name && !t.members[name].sentSince(path, since) {
			names = append(names, name)
		}
	}
	return names
}

// AllHaveAnswered reports whether every other node has answered a query of this process, on any path.
func (t *Table) AllHaveAnswered() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return !slices.ContainsFunc(t.next.others(), t.hasNotAnswered)
}

// OwnersHaveAnswered is like [Table.AllHaveAnswered] for the nodes that store keys. It is false if this node is the
// only one.
func (t *Table) OwnersHaveAnswered() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	owners := slices.DeleteFunc(t.next.others(), t.next.Map.StoresNothing)
	return len(owners) > 0 && !slices.ContainsFunc(owners, t.hasNotAnswered)
}

// HaveAnswered reports whether each of the named nodes has answered a query of this process.
func (t *Table) HaveAnswered(names []string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return !slices.ContainsFunc(names, t.hasNotAnswered)
}

// ServesRecords reports whether a node has last reported that it serves, from a store that has held records.
func (t *Table) ServesRecords(name string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.members[name]
	return m != nil && m.serves && m.hasRecords
}

// hasNotAnswered reports whether the named node has yet to answer a query of this process. The caller holds mu.
func (t *Table) hasNotAnswered(name string) bool {
	return t.members[name] == nil || len(t.members[name].answered) == 0
}

// Unmet returns the other nodes of the map that do not serve yet, and those that seem up but have never answered on
// path. Requests that this node forwards to them may be lost.
func (t *Table) Unmet(path events.LinkPath, now time.Time) (names []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, name := range t.next.Map.Names(nil) {
		if name == t.self.Name {
			continue
		}
		m := t.members[name]
		filling := m != nil && m.filling
		upButUnmet := (m == nil || !m.answered[path]) && t.presence.Up(name, now)
		if filling || upButUnmet {
			names = append(names, name)
		}
	}
	return names
}

func (m *member) sentSince(on events.LinkPath, since time.Time) bool {
	if m != nil {
		for path, at := range m.heard {
			if (path == on || on == "") && !at.Before(since) {
				return true
			}
		}
	}
	return false
}
