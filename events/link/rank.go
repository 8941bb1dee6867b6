package link

import (
	"slices"
	"time"
)

// Objections returns, for each owner of a key, how many of the owners object to it as the coordinator. An owner objects
// to a node if it has a quorum of the given size that is clearly nearer. The node with the fewest objections should
// coordinate the key's writes.
//
// Proposers of one key slow each other down, so everybody should choose the same. distance must therefore return what
// the nodes have announced, and not the caller's own measurements.
func Objections(owners []string, quorum int, distance func(from, to string) time.Duration) map[string]int {
	if len(owners) < quorum {
		return nil
	}

	objections := map[string]int{}
	distances := make([]time.Duration, len(owners))
	for _, from := range owners {
		for i, to := range owners {
			distances[i] = distance(from, to)
		}
		slices.Sort(distances)
		for _, to := range owners {
			if IsFar(distance(from, to), distances[quorum-1]) {
				objections[to]++
			}
		}
	}
	return objections
}
