package members

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"dht/events"
	"dht/events/presence"
)

// CheckQuorum returns an error unless this node reaches a majority of the voting nodes. Peers count only if they have
// sent a message, can store writes, and are not [Table.Blocked].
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

// InMinorityOnBus reports whether this node reaches fewer than half of the voting nodes on the bus. It counts itself if
// it votes. Unlike [Table.CheckQuorum], it ignores TCP and the health of disks, on which pub/sub does not depend.
func (t *Table) InMinorityOnBus(now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	voters := t.next.Map.Voters()
	reached := 0
	for _, name := range voters {
		if name == t.self.Name || t.isOnBus(name, now) {
			reached++
		}
	}
	return 2*reached < len(voters)
}

// isOnBus reports whether a peer has recently sent a message on the bus. The caller holds mu.
func (t *Table) isOnBus(name string, now time.Time) bool {
	m := t.members[name]
	if m == nil {
		return false
	}
	interval := max(m.beatInterval, t.self.BeatInterval) // a leaf receives heartbeats only in reply to its own
	return m.sentSince(events.PathNATS, now.Add(-presence.UpFor(interval)))
}

// isWorking reports whether a peer counts toward a quorum. The caller holds mu.
func (t *Table) isWorking(name string, now time.Time) bool {
	m := t.members[name]
	if m == nil || m.health.Faulty() || t.isBlocked(name) {
		return false
	}
	return t.presence.WasHeard(name) && t.presence.Up(name, now)
}

// Blocked returns the nodes that are up, but that this node's requests do not reach. A machine behind a firewall still
// dials out, so its heartbeats arrive although it cannot be asked for its vote.
func (t *Table) Blocked(now time.Time) []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.DeleteFunc(t.next.others(), func(name string) bool { return !t.isBlocked(name) || !t.Up(name, now) })
}

// isBlocked reports whether the path of requests to a peer is broken: the bus for a leaf, and otherwise TCP. The caller
// holds mu.
func (t *Table) isBlocked(name string) bool {
	if m := t.members[name]; m != nil && m.beatInterval.IsLeaf() {
		// Its messages still arrive over TCP, but no longer on the bus.
		return m.heard[events.PathTCP].Sub(m.heard[events.PathNATS]) > presence.UpFor(m.beatInterval)
	}
	return slices.Contains(t.next.Undialable, name)
}

// SetDialFailed records whether the latest attempt to connect to a node has failed. A failure counts only if the node
// is up, so that one which was merely stopped is not avoided after its return.
func (t *Table) SetDialFailed(name string, failed bool, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.setListed(&t.next.Undialable, name, failed && t.presence.WasHeard(name) && t.Up(name, now))
}

// observeBlocked notes in blockedVoters whether the sender of the heartbeat b cannot connect to this node, and drops
// the reports of nodes that are down. The caller holds mu.
func (t *Table) observeBlocked(b events.Beat, now time.Time) {
	for _, name := range t.next.blockedVoters {
		t.setListed(&t.next.blockedVoters, name, t.knows(name) && t.Up(name, now))
	}

	reported := slices.Contains(strings.Fields(b.Blocked), t.self.Name)
	t.setListed(&t.next.blockedVoters, b.Node, reported && slices.Contains(t.next.Map.Voters(), b.Node))
}

// LostSince reports whether a voting node that may have counted as up at the given time is now down, or has missed a
// heartbeat.
func (t *Table) LostSince(since, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.ContainsFunc(t.next.Map.Voters(), func(name string) bool {
		m := t.members[name]
		if m == nil || !t.presence.WasHeard(name) {
			return false
		}

		interval := max(m.beatInterval, t.self.BeatInterval) // a leaf receives heartbeats only in reply to its own
		silence := t.Silence(name, now)
		wasUp := silence < now.Sub(since)+presence.UpFor(interval)
		// Half an interval allows for a heartbeat that is merely delayed.
		overdue := silence > 3*interval.Duration()/2
		return wasUp && (overdue || !t.Up(name, now))
	})
}

// justLostFor is how long after its last message a node that is down counts as just lost. A node that merely falls
// silent counts as down after three heartbeat intervals, which leaves two more.
const justLostFor = 5 * events.BeatEvery

// JustLost reports whether a node has gone down in the last few seconds. One that has been off for longer, such as a
// sleeping leaf, does not count.
func (t *Table) JustLost(now time.Time) bool {
	return slices.ContainsFunc(t.Down(now), func(name string) bool { return t.HeardLately(name, now) })
}

// HeardLately reports whether a node has sent a message in the last few seconds.
func (t *Table) HeardLately(name string, now time.Time) bool {
	return t.presence.WasHeard(name) && t.Silence(name, now) < justLostFor
}

// SetHealth records the health that this node's next heartbeat reports, so that this node sees itself as the other
// nodes will.
func (t *Table) SetHealth(h events.Health) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.setListed(&t.next.Impaired, t.self.Name, h.Impaired())
}

// setListed adds a node to a list of the next view or removes it, and publishes the view if that is a change. A change
// also drops the nodes that have left the cluster from the list. The caller holds mu.
func (t *Table) setListed(list *[]string, name string, listed bool) {
	if slices.Contains(*list, name) == listed {
		return
	}

	// Published views share the list, so change a copy.
	*list = slices.DeleteFunc(slices.Clone(*list), func(other string) bool {
		departed := other != t.self.Name && !t.knows(other)
		return other == name || departed
	})
	if listed {
		*list = append(*list, name)
	}
	t.publish()
}
