package doctor

import (
	"errors"
	"slices"
	"strings"

	"dht/client"
	"dht/client/monitor"
	"dht/configs"
	"dht/events"
)

// inOperation reports whether the nodes are expected to be running. They are not before the first start, nor in a
// cluster without TLS, such as the example, whose machines keep no record of it.
func (m *Machine) inOperation() bool {
	isNew := func(n configs.Node) bool { return m.Config.Machine(n.Name).Data == "" }
	return m.Config.TLS != "" && !m.BeforeStart && !slices.ContainsFunc(m.Nodes, isNew)
}

// withOutages revises list for a cluster in operation, where a missing node is a fault with a known remedy.
func (m *Machine) withOutages(list []Finding, s standing) []Finding {
	for i, f := range list {
		for _, n := range m.Status {
			if f == noAnswer(n.Name) {
				list[i] = m.peerDown(n, s)
			}
		}
		if says, command, ok := strings.Cut(f.Says, ". If it is lost for good, run: "); ok && s.invited {
			list[i].Says = says
			list[i].Do = "if it is lost for good, " + s.atCA(command) // it needs an admin
		}
		if s.invited && f == notIncluded(m.Config, s.node) { // applying this machine's old file would remove others
			list[i] = Finding{"cluster", Warn, s.node + " has left the cluster",
				"if it should return, stop its node, then " + s.atCA("dht invite "+s.node)}
		}
	}
	for _, name := range names(m.Nodes) {
		isDown := func(n client.NodeStatus) bool { return n.Name == name && !n.Up }
		if errors.Is(m.Silence, events.ErrUnreachable) || slices.ContainsFunc(m.Status, isDown) {
			list = slices.DeleteFunc(list, func(f Finding) bool { return f.Check == "cluster" && f.Level == OK })
			list = append(list, Finding{"cluster", Bad, name + " is not running", "run: " + m.StartCommand(name)})
		}
	}
	return list
}

// peerDown lists the remedies for a member that does not answer.
func (m *Machine) peerDown(n client.NodeStatus, s standing) Finding {
	f := noAnswer(n.Name)
	if !(monitor.Card{Rule: n.Rule, Expected: n.Expected}).StoresNothing() {
		f.Level = Bad
	}
	f.Do = "if it is stopped, run on " + n.Name + ": " + startCommands(n.Name)
	if slices.Contains(s.located, n.Name) {
		f.Do = "it is running, so dht doctor on " + n.Name + " may know why"
	}
	if len(m.Config.NATS) == 0 && (s.hasCAKey || s.signer != "") {
		f.Do += "; if it was reinstalled or revoked, " + s.atCA("dht invite "+n.Name)
	}
	if drain := monitor.DrainCommand(m.Status, n.Name); drain != "" {
		f.Do += "; if it is gone for good, " + s.atCA(drain)
	}
	return f
}

// startCommands returns both ways to start a node, for advice that cannot tell whether it has a service.
func startCommands(node string) string {
	return "dht node " + node + " (or dht service start " + node + ", if it is a service)"
}
