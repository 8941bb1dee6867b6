package members

import (
	"fmt"
	"slices"

	"dht/events"
	"dht/nodes/placement"
)

// This file detects that the node's own store is an older copy, such as a restored backup, which has forgotten writes
// and promises. The evidence is in the info of another node, which remembers what this one has reported; see
// holdings.go. There are two comparisons:
//
//   - Info.Remembers, the newest version ever reported, against the newest version in the store now.
//   - Info.HeldBefore, the newest version that earlier processes have reported, against the newest version in the store
//     when this process started. This still works after a new write has made the store look current.
//
// A node with an older store leaves the cluster, and refills an empty store from the other nodes' copies.

// ErrOlder reports that a node must not use its store: the cluster has moved on without it. It has the text and the
// code of [events.ErrWrongFolder], but is a distinct sentinel. Every [*ObsoleteError] matches it.
var ErrOlder = fmt.Errorf("%w", events.ErrWrongFolder)

// ObsoleteError explains why a node must restart with an empty store.
type ObsoleteError struct {
	Reason string
	// GivenUp reports that the node was removed while it was down, so that none of its records may return. Otherwise
	// the store was restored from an older copy, and has forgotten promises.
	GivenUp bool
	// Diverged reports that the store was written apart from the cluster, so that no other node has its keys.
	Diverged bool
	// Maps are the current map and the earlier ones still in use, or nil if those are unknown.
	Maps []events.Cluster
}

func (e *ObsoleteError) Error() string { return fmt.Sprintf("%v: %s", ErrOlder, e.Reason) }

func (e *ObsoleteError) Unwrap() error { return ErrOlder }

// olderStoreError returns an [*ObsoleteError] if the sender of info remembers newer records than this node holds, or
// held at its start. The caller has checked that keys have several copies, so that other nodes have those records.
func (t *Table) olderStoreError(info events.Info) error {
	isNewStore := t.self.Newest == nil // or a JetStream stream
	knownToBeWrong := t.self.Missing != nil && t.self.Missing()
	if isNewStore || knownToBeWrong || !t.isStoreOlder(&info) {
		return nil
	}

	err := &ObsoleteError{Reason: fmt.Sprintf("the data directory of %s is an older copy: "+
		"%s remembers newer records of it",
		t.self.Name, info.Node)}
	if info.Earlier != nil && info.Map == t.View().Map.ID() {
		err.Maps = append([]events.Cluster{info.Cluster}, info.Earlier...)
	}
	return err
}

// isStoreOlder reports whether this node's store lacks, or started without, a record that the sender of info
// remembers.
func (t *Table) isStoreOlder(info *events.Info) bool {
	// A node that starts without contact may store a new record before the first answer arrives.
	if atStart := t.newestAtStart.Load(); atStart != nil && info.HeldBefore.Compare(*atStart) > 0 {
		return true
	}

	// Also compare with the current store, because HeldBefore may be zero. It is zero if the sender has restarted since
	// it last heard this node's previous process, or if the sender runs release 0.5.0 or earlier.
	return info.Remembers[t.self.Name].Compare(t.self.Newest()) > 0
}

// acceptStoreAtQuorum clears t.newestAtStart once enough nodes for a write have answered without finding the store
// older. [Table.isStoreOlder] then no longer judges the store by its state at the start. The reason is that the
// store may hold acknowledged writes from now on, so a node that returns later must not have it discarded. The caller
// holds mu.
func (t *Table) acceptStoreAtQuorum() {
	if t.newestAtStart.Load() == nil {
		return
	}

	// Count only nodes that could take part in a write: a node that is refilling or stores nothing cannot.
	serving := 1 // this node
	for name, m := range t.members {
		if len(m.answered) > 0 && !m.filling && !t.next.Map.StoresNothing(name) {
			serving++
		}
	}

	owners := min(int(t.next.Map.Copies()), t.next.Map.Len())
	if serving > owners/2 {
		t.newestAtStart.Store(nil)
	}
}

// Replicated reports whether keys have several copies under every map that is in use.
func (v *View) Replicated() bool {
	single := func(m *placement.Map) bool { return m.Copies() < 2 }
	return !single(v.Map) && (v.HandoverDone() || !slices.ContainsFunc(v.Earlier, single))
}

// ReplicatedAccordingTo is like [View.Replicated], but also accepts the view of a peer with the same map. This node's
// store may come from a backup of the time when keys had one copy. The node then does not know that the change to
// several copies has finished since.
func (v *View) ReplicatedAccordingTo(peer *events.Info) bool {
	if v.Replicated() {
		return true
	}
	if peer.Map != v.Map.ID() || peer.Earlier == nil {
		return false
	}

	single := func(c events.Cluster) bool { return c.Copies < 2 }
	return v.Map.Copies() > 1 && !slices.ContainsFunc(peer.Earlier, single)
}
