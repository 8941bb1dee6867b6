package monitor

import (
	"slices"

	"dht/events"
)

// damageFindings reports the nodes that have found damage in their journals. Such a finding is severe only if the other
// copies cannot serve the keys. change may be nil.
func damageFindings(reports []NodeReport, change *Progress) (list []Finding) {
	all := slices.Concat(reports, Leaving(reports, change))
	for _, c := range all {
		if !c.Up || !c.Damaged {
			continue
		}

		f := KindDamaged.found("%s has damaged data, which dht fsck lists.", c.Name)
		f.Node = c.Name
		f.Severe = slices.Contains(newService(reports, change).blocking(), c.Name)
		switch {
		case canRefill(c, all):
			f.Advice = "stop " + c.Name + ", and check its data directory with dht fsck; " + RefillAdvice
		case c.Copies > 1:
			f.Advice = "the other copies are incomplete too, so stop all damaged nodes, " +
				"and run dht fsck --repair on each; " +
				"save dht dump --data DIR of each before you start one, because keys may go back to older values"
		default:
			f.Advice = "stop " + c.Name + ", run dht fsck --repair on its machine, and start it; " +
				"that command says which keys may be lost or outdated"
		}
		list = append(list, f)
	}
	return list
}

// RefillAdvice says how to replace the damaged data of a stopped node at several copies. A repaired directory would not
// do: it has forgotten writes, and could outvote their last copy together with an owner that has missed them.
const RefillAdvice = "rename the directory and keep it, " +
	"then start the node, which copies its keys once all other nodes are up"

// canRefill reports whether the other nodes have the keys of c. A node that is down is assumed to have its data.
func canRefill(c NodeReport, reports []NodeReport) bool {
	hasOneCopy := func(m events.Cluster) bool { return m.Copies < 2 }
	hasLostData := func(other NodeReport) bool {
		isIncomplete := other.Damaged || other.ServesNothing // the latter is refilling, or lacks its data
		return other.Name != c.Name && !other.StoresNothing() && isIncomplete
	}
	return !hasOneCopy(c.cluster) && !slices.ContainsFunc(c.earlier, hasOneCopy) &&
		!slices.ContainsFunc(reports, hasLostData)
}
