package members

import (
	"fmt"
	"slices"
	"time"

	"dht/events"
	"dht/nodes/placement"
)

// ErrNewerMap is the conflict that ends by itself: this node is to follow the other one's map.
// It may do so while the conflict is looked at, so that comparing the epochs again would not do.
var ErrNewerMap = fmt.Errorf("%w", events.ErrStaleMap)

// Conflict is why this node and the one that says info cannot be on the same bus, such as
// [ErrNewerMap]; nil when they can.
func (t *Table) Conflict(info events.Info) error {
	inForce := t.View().Map
	switch mine := inForce.ID(); {
	case info.ID == t.self.Run, info.Map.Epoch != info.Cluster.Epoch: // itself; or nothing that a node says
		return nil
	case info.Cluster.Name != inForce.Name():
		return fmt.Errorf("%w: cluster %q uses the same subjects on this bus: give %q a prefix of its own",
			events.ErrConfig, info.Cluster.Name, inForce.Name())
	case info.Node == t.self.Name && t.self.Leased:
		return nil
	case info.Node == t.self.Name:
		return fmt.Errorf("%w: another process is node %q on this bus, up since %s",
			events.ErrNameTaken, t.self.Name, info.Started.Format("15:04:05"))
	case info.Map.Epoch == mine.Epoch && info.Map.Hash != mine.Hash:
		return fmt.Errorf("%w: %s has a different map with the same epoch (%s, here %s): use its cluster file; "+
			"dht apply changes it for all",
			events.ErrStaleMap, info.Node, info.Map, mine)
	case info.Map.Epoch > mine.Epoch:
		return fmt.Errorf("%w: %s has epoch %d, this file is epoch %d: use the newer cluster file",
			ErrNewerMap, info.Node, info.Map.Epoch, mine.Epoch)
	case inForce.Copies() > 1:
		return t.olderStore(info)
	}
	return nil
}

// Younger compares how long this node and the one that says info have run, each by
// its own clock: a skewed clock must not make a newcomer look like the elder.
func (t *Table) Younger(info events.Info, now time.Time) bool {
	uptime := now.Sub(t.self.Started).Milliseconds()
	if uptime != info.UptimeMS {
		return uptime < info.UptimeMS
	}
	return t.self.Run.Compare(info.ID) > 0
}

// Effect is what a newer map that was named means for this node's own.
type Effect int

const (
	Unchanged  Effect = iota
	Doubted           // absent keys are uncertain for a while
	Superseded        // this node's map is not in force any more
)

// doubtFor is how long a newer map of a node that is not known here makes absent
// keys uncertain. Nodes ask each other more often than that.
const doubtFor = time.Minute

// Yield takes a newer map of the same cluster that the sender of info has confirmed.
// Anybody on the bus can make up a node that this map does not know: that one's word
// only makes absent keys uncertain. A map that is superseded stays so until another
// is set, for whoever follows the newer one may only be out of reach.
func (t *Table) Yield(info events.Info, now time.Time) Effect {
	t.mu.Lock()
	defer t.mu.Unlock()
	inForce := t.next.Map // under the lock: that map may just be set, and then nothing would follow it
	if info.Node == t.self.Name || !t.next.isNewer(info) {
		return Unchanged
	}
	defer t.publish()
	if inForce.Index(info.Node) < 0 {
		t.doubt(info.ID, now)
		return Doubted
	}
	if newer := t.next.Newer; newer != nil && newer.Epoch >= info.Map.Epoch {
		return Unchanged
	}
	newer := info.Map
	t.next.Newer = &newer
	m := t.member(info.Node)
	m.run, m.held, m.clean = info.ID, info.Map, info.Clean
	return Superseded
}

// doubt makes absent keys uncertain for a while, or until the run that gives reason to goes by the
// map in force: a node that began with a newer file. Of several none ends it alone.
func (t *Table) doubt(run events.Version, now time.Time) {
	if t.next.Doubted(now) && t.doubter != run {
		run = events.Version{}
	}
	t.doubter, t.next.doubted = run, now.Add(doubtFor)
}

// isNewer reports whether info comes under a newer map of the same cluster, from a node
// of that map, or of one that is not over: who has left may be the only one that still knows it.
func (v *View) isNewer(info events.Info) bool {
	if info.Cluster.Name != v.Map.Name() || info.Map.Epoch <= v.Map.Epoch() {
		return false
	}
	m, err := placement.Parse(info.Cluster)
	return err == nil && m.ID() == info.Map && (m.Index(info.Node) >= 0 || slices.Contains(v.Names(), info.Node))
}

// Doubted reports whether a newer map was named lately by which another node may
// have the keys that are absent here.
func (v *View) Doubted(now time.Time) bool { return now.Before(v.doubted) }
