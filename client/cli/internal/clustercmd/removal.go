package clustercmd

import (
	"fmt"
	"slices"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/configs"
	"dht/configs/remembered"
	"dht/configs/setup"
	"dht/events"
	"dht/nodes/placement"
)

// removal is what dht drain changes in the map. The other nodes may be too few for the copies, or their rules may
// leave keys unclaimed. So the same change can set the copies and some rules. The node whose rule becomes "otherwise",
// so that it takes the unclaimed keys, is called the heir.
type removal struct {
	node string
	edits
}

// applyTo returns m after r. The result may be invalid.
func (r removal) applyTo(m *placement.Map) (events.Cluster, error) {
	c, err := r.edits.applyTo(m)
	c.Nodes = slices.DeleteFunc(c.Nodes, func(n events.Member) bool { return n.Name == r.node })
	return c, err
}

// parse returns the map of c, the result of r, or the reason why that is not valid.
func (r removal) parse(c events.Cluster) (*placement.Map, error) {
	if len(c.Nodes) < int(c.Copies) {
		return nil, fmt.Errorf("%w: copies = %s needs at least that many nodes: add one before %s leaves\n"+
			"if its machine was reinstalled or replaced, run: dht invite %[3]s", events.ErrRefused, c.Copies, r.node)
	}
	return placement.New(c)
}

// complete returns r with what else must change, and the heir if one is needed. c is the result of r on before. The
// copies or rules that r sets stay as they are.
func (r removal) complete(before *placement.Map, c events.Cluster) (full removal, heir string) {
	full = r
	c.Copies = min(c.Copies, 1) // the rules are of interest here, and the nodes may be too few for more copies
	m, err := placement.Parse(c)
	if err != nil {
		return r, ""
	}

	var unconfined []string
	for i, name := range m.Names(nil) {
		if !m.NodeRule(i).Confines() {
			unconfined = append(unconfined, name)
		}
	}

	// The last unconfined node usually keeps its keys with the rule "otherwise", because no later one takes them.
	if _, hasGap := m.Gap(); hasGap && len(r.rules) == 0 {
		heir = m.NodeName(0)
		if len(unconfined) > 0 {
			heir = unconfined[len(unconfined)-1]
		}
		full.rules = ruleChanges{heir: "otherwise"}
	}

	// Confined nodes do not count, because they would get all keys against their rules. For the same reason, the
	// removal of one changes nothing for the others.
	enough := events.Copies(max(len(unconfined), 1))
	if r.copies == 0 && enough < before.Copies() && !before.Confined(r.node) {
		full.copies = enough
	}
	return full, heir
}

// heirHarm says why the heir should not be proposed, as the end of a sentence. It returns "" if there is no reason, or
// no heir.
func heirHarm(nodes []client.NodeStatus, before, after *placement.Map, heir string) string {
	switch {
	case heir == "":
		return ""
	case before.NodeRule(before.Index(heir)).Confines():
		return fmt.Sprintf("its rule is %#q, and it may often be off", before.NodeRule(before.Index(heir)))
	case !serves(statusOf(nodes, heir)):
		return "it does not serve, so they would be unavailable until it does"
	}

	for _, move := range placement.Compare(before, after).Moves {
		if after.Index(move.From) >= 0 {
			return move.From + " would then no longer store some of its keys"
		}
	}
	return ""
}

// describeRemoval says in words what a drain changes besides the nodes, and which failures the cluster then survives.
func describeRemoval(a *app.App, before, after *placement.Map) {
	var lines []string
	if after.Copies() < before.Copies() {
		lines = append(lines, fmt.Sprintf("Each key will have %s instead of %s.",
			app.Count(int(after.Copies()), "copy", "copies"), before.Copies()))
	}
	for i, name := range after.Names(nil) {
		if old := before.NodeRule(before.Index(name)); old != after.NodeRule(i) {
			lines = append(lines, fmt.Sprintf("%s will have the rule %#q instead of %#q.", name, after.NodeRule(i), old))
		}
	}

	hasWarned := availabilityLoss(before, after, threeCopiesRemedy) != ""
	if len(lines) > 0 && !hasWarned {
		lines = append(lines, setup.Survival(after, knownMembers(a, after)))
	}
	for _, line := range lines {
		a.Notef("%s", line)
	}
}

// knownMembers returns what this machine knows of the members of m, such as which are leaves.
func knownMembers(a *app.App, m *placement.Map) []configs.Node {
	file, err := a.LoadConfig()
	if err != nil || file.Name != m.Name() {
		return nil
	}
	known := slices.Clone(remembered.Known(file).Current(file).Nodes)
	return slices.DeleteFunc(known, func(n configs.Node) bool { return m.Index(n.Name) < 0 })
}
