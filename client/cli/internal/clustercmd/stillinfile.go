package clustercmd

import (
	"slices"

	"dht/client/cli/internal/app"
	"dht/configs"
)

// warnStillInFile warns if this machine's cluster file still lists a removed node, because dht apply would add it
// again.
func warnStillInFile(a *app.App, node string) {
	c, err := a.LoadConfig()
	if err != nil || a.IsExample() {
		return
	}
	if _, err := c.Node(node); err != nil {
		return
	}

	if isValidWithout(*c, node) {
		a.Notef("Remove %s from %s too, or dht apply will add it again.", node, c.File)
		return
	}
	a.Notef("%s still lists %s, so dht apply would add it again. The file would not be valid without that node: "+
		"save the output of %s to another file, and then copy that over it.",
		c.File, node, a.CommandLine("dht rules --live"))
}

// isValidWithout reports whether c can do without a node. A file that lacks earlier changes of the map may still need
// the node for its copies, its rules or its leaves.
func isValidWithout(c configs.Config, node string) bool {
	c.Nodes = slices.DeleteFunc(slices.Clone(c.Nodes), func(n configs.Node) bool { return n.Name == node })
	_, err := c.Map()
	return err == nil && c.Validate() == nil
}
