package coordinator

import (
	"bytes"
	"slices"
	"time"

	"dht/events"
	"dht/events/link"
	"dht/events/quorum"
	"dht/nodes/placement"
)

// coordinators returns the owners of a key in the order in which they are tried as its coordinator.
func (c *Coordinator) coordinators(m *placement.Map, key []byte) []string {
	return m.Names(c.preferred(m, m.Owners(key, nil), kindCoordinated))
}

// Executor returns the node that should run a transaction on keys: the coordinator of the smallest key. It returns ""
// if that is the local node, does not respond, or is far while another key's is near. It may block for a round trip.
func (c *Coordinator) Executor(keys [][]byte) string {
	m := c.Node.Map()
	if len(keys) == 0 || m.Copies() == events.EveryMatch {
		return ""
	}
	of := func(key []byte) string { return m.NodeName(c.preferred(m, m.Owners(key, nil), kindWrite)[0]) }
	first := slices.MinFunc(keys, bytes.Compare)
	name := of(first)
	if name == c.Node.Name || c.isDown(name) {
		return ""
	}
	isNear := func(key []byte) bool { return !link.IsFar(c.Proposer.link(of(key)).SteadyDistance(), 0) }
	if !isNear(first) && slices.ContainsFunc(keys, isNear) {
		return ""
	}
	probed := make(chan error, 1)
	c.Proposer.router.node(name).probe(func(err error) { probed <- err })
	if <-probed != nil {
		return ""
	}
	return name
}

// hasBetterCoordinator reports whether r has failed without effect at a coordinator that is passed over by now.
func (c *Coordinator) hasBetterCoordinator(r *events.Request, err error) bool {
	m := c.Node.Map()
	return events.CodeOf(err) == events.ErrOwnerOffline && r.To != "" && r.Map == m.ID() &&
		c.isPassedOver(m, r.Key, r.To)
}

// isPassedOver reports whether an owner has turned out to be remote or far, unlike the key's preferred coordinator. It
// would lose every round to that one.
func (c *Coordinator) isPassedOver(m *placement.Map, key []byte, owner string) bool {
	remote, best := c.Node.Members().View().Remote, c.coordinators(m, key)[0]
	isFar := link.IsFar(c.Proposer.link(owner).SteadyDistance(), c.Proposer.link(best).SteadyDistance())
	return (slices.Contains(remote, owner) || isFar) && !slices.Contains(remote, best)
}

// preferred sorts the owners of a key into the order in which they get a request of kind k. Those that are up come
// first, which the local node is not while it refills, and the impaired ones last among them. On a fast network they
// otherwise keep the order of the map.
func (c *Coordinator) preferred(m *placement.Map, owners []int, k kind) []int {
	now := c.Node.Clock.Now()
	members := c.Node.Members()
	up := moveToFront(owners, func(owner int) bool {
		name := m.NodeName(owner)
		refilling := name == c.Node.Name && c.Node.Refilling()
		return !refilling && c.Proposer.isUp(name, k, now)
	})
	view := members.View()
	if len(view.Impaired) > 0 {
		up = moveToFront(owners[:up], func(owner int) bool { return !slices.Contains(view.Impaired, m.NodeName(owner)) })
	}
	remote := view.Remote
	if members.AllNear(now) && (k == kindGet || len(remote) == 0) {
		return owners
	}
	candidates := make([]candidate, up)
	for i, owner := range owners[:up] {
		name := m.NodeName(owner)
		candidates[i] = candidate{index: owner, remote: slices.Contains(remote, name)}
		if l := c.Proposer.link(name); k == kindGet {
			candidates[i].distance = l.Distance()
		} else {
			candidates[i].distance = l.SteadyDistance()
		}
	}
	if k == kindGet {
		sortByDistance(candidates)
	} else {
		sortForCoordination(candidates, quorum.Needed(events.LevelQuorum, len(owners)))
	}
	for i := range candidates {
		owners[i] = candidates[i].index
	}
	return owners
}

// moveToFront moves the owners that match ahead of the others, and returns their number. Both groups keep their order.
func moveToFront(owners []int, matches func(owner int) bool) (moved int) {
	for i, owner := range owners {
		if matches(owner) {
			copy(owners[moved+1:i+1], owners[moved:i])
			owners[moved] = owner
			moved++
		}
	}
	return moved
}

// link returns the measurements of the link to a node. The local node has none, and so counts as nearest.
func (c *Proposer) link(name string) *link.Estimate { return c.Node.Members().Link(name) }

// candidate is an owner that is up.
type candidate struct {
	index    int // in the caller's list of nodes
	distance time.Duration
	remote   bool // it reports that it is far from a majority
}

// sortByDistance moves each candidate ahead of those that are clearly farther away. Small differences change nothing,
// so that the load stays spread over the owners.
func sortByDistance(list []candidate) {
	for i := range list {
		for j := i; j > 0 && link.IsFar(list[j-1].distance, list[j].distance); j-- {
			list[j-1], list[j] = list[j], list[j-1]
		}
	}
}

// sortForCoordination sorts candidates by how well they would coordinate a write that needs so many of them.
//
// Proposers of one key slow each other down, so all nodes should choose the same. The order of the map therefore
// decides, with two exceptions. An owner is passed over if a quorum is clearly nearer. And a remote owner comes after
// the others, which lets the far node itself reach the same choice as the near ones.
func sortForCoordination(list []candidate, need int) {
	if len(list) < need {
		return
	}
	distances := make([]time.Duration, len(list))
	for i := range list {
		distances[i] = list[i].distance
	}
	slices.Sort(distances)
	rank := func(c candidate) int {
		switch {
		case link.IsFar(c.distance, distances[need-1]):
			return 2
		case c.remote:
			return 1
		}
		return 0
	}
	slices.SortStableFunc(list, func(a, b candidate) int { return rank(a) - rank(b) })
}

// nearestFirst returns the named nodes in the order of [sortByDistance].
func (c *Proposer) nearestFirst(names []string, now time.Time) []string {
	if c.Node.Members().AllNear(now) {
		return names
	}
	candidates := make([]candidate, len(names))
	for i, name := range names {
		candidates[i] = candidate{index: i, distance: c.link(name).Distance()}
	}
	sortByDistance(candidates)
	sorted := make([]string, len(names))
	for i := range candidates {
		sorted[i] = names[candidates[i].index]
	}
	return sorted
}
