// Package membership tells which nodes a cluster map names, without parsing its rules.
package membership

import (
	"slices"

	"dht/events"
)

// Has reports whether a node is a member of c.
func Has(c events.Cluster, node string) bool {
	return slices.ContainsFunc(c.Nodes, func(m events.Member) bool { return m.Name == node })
}
