package monitor

import (
	"fmt"
	"slices"

	"dht/events"
)

// Works reports whether the node can store writes, so that the cluster can count on it when another node fails.
func (c Card) Works() bool {
	if c.Health == "" && c.Unready != "" { // an older release gives only the reason
		return false
	}
	return c.Up && !c.ServesNothing && !c.Health.Faulty()
}

// Unreachable returns, for each ready node that stores keys, the other such nodes that its requests do not reach.
func Unreachable(cards []Card) map[string][]string {
	counts := map[string]bool{}
	for _, c := range cards {
		counts[c.Name] = c.Works() && c.Unready == "" && !c.StoresNothing()
	}
	unreachable := map[string][]string{}
	for _, c := range cards {
		peers := slices.DeleteFunc(slices.Clone(c.Down), func(name string) bool { return !counts[name] })
		if counts[c.Name] && len(peers) > 0 {
			unreachable[c.Name] = peers
		}
	}
	return unreachable
}

// PartitionFaults describes the result of [Unreachable] in sentences.
func PartitionFaults(cards []Card) (list []string) {
	unreachable := Unreachable(cards)
	for _, c := range cards {
		peers := unreachable[c.Name]
		if len(peers) == 0 {
			continue
		}
		list = append(list, fmt.Sprintf("%s is cut off from %s.", c.Name, names(peers)))
	}
	return list
}

// quorumFaults reports the nodes that store keys, but lack a quorum.
func quorumFaults(cards []Card) (list []string) {
	for _, c := range cards {
		if c.Health == events.HealthNoQuorum && !c.StoresNothing() {
			list = append(list, c.Name+" has no quorum: it reaches too few nodes that can store writes.")
		}
	}
	return list
}
