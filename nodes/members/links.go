package members

import (
	"time"

	"dht/events/link"
)

// Link returns the estimate of the link to a node. This process keeps only one estimate for each node, which stays
// valid while the node is a member.
func (t *Table) Link(name string) *link.Estimate {
	if e, ok := t.links.Load(name); ok {
		return e.(*link.Estimate)
	}

	// This node has no link to itself, nor to a node that is in no map in use. Both get an estimate that is not kept.
	if name == t.self.Name {
		return &link.Estimate{}
	}

	// The lock keeps SetMap from removing the node between the check and the store.
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.knows(name) {
		return &link.Estimate{}
	}
	e, _ := t.links.LoadOrStore(name, &link.Estimate{})
	return e.(*link.Estimate)
}

// linkSummary describes the worst links and disks of the nodes that were up at the time at. A distance is a round trip.
type linkSummary struct {
	at                time.Time
	timeout, distance time.Duration
	syncTime          time.Duration // this node counts too
}

// summarizeLinks returns a recent summary. It is cheap enough for every request.
func (t *Table) summarizeLinks(now time.Time) *linkSummary {
	const validFor = 100 * time.Millisecond
	if s := t.summary.Load(); s != nil && now.Sub(s.at).Abs() <= validFor {
		return s
	}

	s := &linkSummary{at: now}
	if t.self.SyncTime != nil {
		s.syncTime = t.self.SyncTime()
	}

	t.links.Range(func(name, e any) bool {
		if e := e.(*link.Estimate); t.Up(name.(string), now) {
			// With a base of 0, the timeout depends on the link alone. Callers apply their own base.
			s.timeout = max(s.timeout, e.Timeout(0))
			s.distance = max(s.distance, e.Distance())
			s.syncTime = max(s.syncTime, e.SyncTime())
		}
		return true
	})

	t.summary.Store(s)
	return s
}

// Timeout returns the timeout for work that may involve any node that is up. It is base if all links are fast.
func (t *Table) Timeout(base time.Duration, now time.Time) time.Duration {
	return max(base, t.summarizeLinks(now).timeout)
}

// WriteTimeout is like [Table.Timeout] for work that may also wait for the disks of those nodes.
func (t *Table) WriteTimeout(base time.Duration, now time.Time) time.Duration {
	s := t.summarizeLinks(now)
	return max(base, min(s.timeout+link.DiskTime(s.syncTime), link.MaxWait))
}

// MaxDistance returns the distance of the farthest node that is up.
func (t *Table) MaxDistance(now time.Time) time.Duration { return t.summarizeLinks(now).distance }

// AllNear reports whether every node that is up is near this one. The reference of 0 is this node's distance to itself.
func (t *Table) AllNear(now time.Time) bool { return !link.IsFar(t.summarizeLinks(now).distance, 0) }

// IsRemote reports whether this node should leave the coordination of writes to others. That is so if it is a leaf, if
// a voting node cannot connect to it, or if the voting nodes near it do not outnumber the far ones. A voting node is
// one that votes on changes of the map.
func (t *Table) IsRemote(now time.Time) bool {
	// blockedVoters lists the voting nodes that cannot connect to this one. They choose another coordinator, whose
	// ballots this node may not see.
	if len(t.View().blockedVoters) > 0 {
		return true
	}

	near, far := 0, 0
	for _, name := range t.View().Map.Voters() {
		l := t.measured(name)
		// The link has never been measured, or seems far but has no steady distance yet.
		isUnknown := l.Distance() == 0 || link.IsFar(l.Distance(), l.SteadyDistance())
		switch {
		case link.IsFar(l.SteadyDistance(), 0):
			far++
		case isUnknown && !t.Up(name, now):
			// It cannot be measured while it is down. If it counted as near, a node that has restarted meanwhile would
			// rank above the others, and they would forward all their writes to it.
		default:
			near++
		}
	}
	return t.self.BeatInterval.IsLeaf() || near <= far
}

// UpdateRemote returns [Table.IsRemote], to be announced in a heartbeat. It also records the result in this node's own
// view, as the other nodes do in theirs when they receive the heartbeat.
func (t *Table) UpdateRemote(now time.Time) bool {
	remote := t.IsRemote(now)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.setListed(&t.next.Remote, t.self.Name, remote)
	return remote
}
