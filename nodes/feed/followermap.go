package feed

import (
	"cmp"
	"slices"
	"time"

	"dht/nodes/placement"
)

// This file decides which nodes' streams a [Follower] needs while the cluster map changes. Each node streams its votes,
// the reports of what it has stored, and a gap is a period of which votes may be missing. Suppose that the map with
// epoch 8 moves the followed keys from node A to node B:
//
//  1. A message carries epoch 8, so the follower's map is stale. The subscriber sees that in [Follower.NeedsMap], and
//     fetches the new map.
//  2. [Follower.SetMap] makes B a member, a node whose votes count. Map 7 becomes an earlier map, so A is needed too.
//     B may have written since step 1, so a gap in its stream since then can be a loss.
//  3. The messages of A and B carry epoch 8, so neither writes under map 7 any more. That map is retired, and A is no
//     longer needed.

// Map returns the map of the last call of [Follower.SetMap], or nil.
func (f *Follower) Map() *placement.Map { return f.m }

// NeedsMap reports whether the follower needs a newer map. epoch is the lowest epoch that this map should have.
func (f *Follower) NeedsMap() (epoch uint64, needed bool) {
	return f.newestEpoch, f.m == nil || f.newestEpoch > f.m.Epoch()
}

// noteEpoch records that some node uses the map with that epoch.
func (f *Follower) noteEpoch(epoch uint64, now time.Duration) {
	f.oldestEpoch = min(f.oldestEpoch, epoch)
	if epoch <= f.newestEpoch {
		return
	}
	if _, stale := f.NeedsMap(); !stale {
		f.staleSince = now
	}
	f.newestEpoch = epoch
}

// SetMap tells the follower which nodes to follow. earlier are the previous maps under which some node may still write,
// or nil if they are unknown; see [placement.Map.Needs]. It ignores a map that is not newer.
func (f *Follower) SetMap(m *placement.Map, earlier []*placement.Map, now time.Duration) {
	if f.m != nil && m.Epoch() <= f.m.Epoch() {
		return
	}

	// Judge the old map before it is replaced.
	wasComplete := f.Complete()
	skipped := f.m != nil && m.Epoch() > f.m.Epoch()+1
	// since is when the follower's map became outdated. Votes of the new owners are needed from then on.
	since := now
	if _, stale := f.NeedsMap(); stale { // new owners may have been writing since then
		since = f.staleSince
	}

	// Keep the previous maps among the earlier ones, even if the cluster has finished the change: votes that were cast
	// under them may still be on their way. That is unnecessary if no message has had the epoch of the previous map or
	// an older one, because that map was then only an outdated one from the client's cache.
	if f.m != nil && earlier != nil && f.oldestEpoch <= f.m.Epoch() {
		earlier = slices.Concat(earlier, f.earlier, []*placement.Map{f.m})
		slices.SortFunc(earlier, func(a, b *placement.Map) int { return cmp.Compare(a.Epoch(), b.Epoch()) })
		earlier = slices.CompactFunc(earlier, func(a, b *placement.Map) bool { return a.ID() == b.ID() })
	}

	f.m = m
	f.mapOverdue = false
	f.staleSince = now
	f.earlier = earlier
	f.needs = m.Needs(f.prefix, earlier)
	f.updateMembers(now)

	// Nothing is lost if enough of the needed streams have had no gap since the map became outdated.
	unseen := f.gapsSince(since)
	// Any node may have been an owner under a map that the follower has skipped. Spare is how many owners of a key may
	// be missing while a majority remains.
	mayMissOwners := skipped && len(unseen) > placement.Spare(m.Copies())
	lost := !wasComplete || !f.needs.Tolerates(unseen) || mayMissOwners
	f.retireEarlierMaps() // not sooner, because the gaps of the earlier owners count toward lost
	if lost {
		f.reportInvalidating("the cluster map has changed")
	}
}

// updateMembers makes the nodes of a new map members.
func (f *Follower) updateMembers(now time.Duration) {
	// A node that has left the map stays a member while its stream is intact, since it may still write.
	for name, n := range f.nodes {
		n.member = n.member && (n.state == intact || f.m.Index(name) >= 0)
	}

	for _, name := range f.m.Names(nil) {
		n := f.track(name)
		if f.started && !n.member {
			// A new member's votes are all there only if its stream began before it owned any key. Otherwise its stream
			// counts as having had a gap until now.
			n.hadGap = n.state != intact || n.firstEpoch >= f.m.Epoch()
			n.lastGap = never
			if n.hadGap {
				n.lastGap = now
			}
		}
		n.member = true
	}
}

// noteMapOf records which map a node uses. Once all owners use the current one, the earlier owners are not needed.
func (f *Follower) noteMapOf(n *node, epoch uint64) {
	if n.member && f.m.Index(n.name) < 0 && epoch >= f.m.Epoch() { // it knows that it has left, and so writes no more
		n.member = false
	}
	if n.state == intact && n.epoch != epoch {
		n.epoch = epoch
		wasComplete := f.Complete()
		f.retireEarlierMaps()
		if !wasComplete && f.Complete() {
			f.reportInvalidating("the cluster map has changed")
		}
	}
}

// retireEarlierMaps drops the earlier maps once all owners have adopted the current one.
func (f *Follower) retireEarlierMaps() {
	retired := f.earlier != nil && len(f.earlier) == 0
	if f.m == nil || retired {
		return
	}
	for name, n := range f.nodes {
		if n.member && n.epoch < f.m.Epoch() && f.needs.Includes(name) {
			return
		}
	}
	f.earlier = []*placement.Map{}
	f.needs = f.m.Needs(f.prefix, f.earlier)
}
