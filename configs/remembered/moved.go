package remembered

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"dht/configs"
	"dht/events"
	"dht/events/util/shellword"
)

// Move describes a node that must not start, because it might leave its keys behind in another data directory.
//
// The directory of the last run need not be the right one: that run may have been a look at a backup. So only the user
// can choose.
type Move struct {
	node    string
	last    string // the directory of the last run, which has data
	other   string // the directory that the node could use instead of last
	role    string // what the message calls other: "default" or "previous"; empty if isEmpty
	isEmpty bool   // other has no data
}

// FindMove compares the data directory of node n with that of its last run. It returns nil if the node may start. If
// the directory of the last run still has data, there are three cases in which the node may not:
//
//   - The user has named no directory, and the default directory is another one that also has data.
//   - The user has named no directory, and the directory that the node used before the last one also has data.
//   - The user has named a directory without data, and the last one may hold the only copy of some keys.
//
// The user names a directory with --data, or with data in the cluster file. Either sets n.Data.
func FindMove(c *configs.Config, n configs.Node) *Move {
	machine := c.Machine(n.Name)
	last := machine.Data
	// A node whose journal is a JetStream stream keeps no keys in a directory.
	if c.InStream(n) || !hasDataOf(c, last) {
		return nil
	}

	if n.Data == "" {
		competes := func(dir string) bool { return hasDataOf(c, dir) && !isSameDir(dir, last) }
		switch dir := c.DefaultDataFolder(n); {
		case competes(dir):
			return &Move{node: n.Name, last: last, other: dir, role: "default"}
		case competes(machine.Previous) && !isSameDir(dir, last):
			// This case does not apply if the last run used the default directory. That counts as the user's choice
			// between the last directory and the previous one.
			return &Move{node: n.Name, last: last, other: machine.Previous, role: "previous"}
		}
		return nil
	}

	// The user has named a directory. It may be empty if every key has several copies, because the other nodes then
	// refill it.
	if !c.HasData(n) && hasOnlyCopies(c, last) {
		return &Move{node: n.Name, last: last, other: c.DataFolder(n), isEmpty: true}
	}
	return nil
}

// Problem names both directories.
func (m *Move) Problem() string {
	if m.isEmpty {
		return fmt.Sprintf("%s has no data, but %s last ran with its data in %s", m.other, m.node, m.last)
	}
	return fmt.Sprintf("%s has data both in %s, where it last ran, and in its %s directory %s",
		m.node, m.last, m.role, m.other)
}

// Advice says how to choose a directory. start is the command that starts the node, and accepts --data.
func (m *Move) Advice(start string) string {
	last := shellword.Path(m.last)
	if m.isEmpty {
		return fmt.Sprintf("to keep the keys, set data or --data to the directory that has them; "+
			"to start empty on purpose, first run: mv %s %s", last, shellword.Path(unusedName(m.last)))
	}
	return fmt.Sprintf("to choose for good, rename the outdated one; to use the first, run: %s --data %s; "+
		"to use the second, run: %[1]s --data %[3]s", start, last, shellword.Path(m.other))
}

// Refusal returns the problem and the advice as an [events.ErrWrongFolder].
func (m *Move) Refusal(start string) error {
	return fmt.Errorf("%w: %s: %s", events.ErrWrongFolder, m.Problem(), m.Advice(start))
}

// unusedName returns a new name for dir that does not exist yet. If it did exist, mv would move dir into it.
func unusedName(dir string) string {
	name := dir + ".old"
	for configs.Find(name) != "" {
		name += ".old"
	}
	return name
}

// hasDataOf reports whether a node of c has used dir. An earlier cluster of the same name does not count.
func hasDataOf(c *configs.Config, dir string) bool {
	return dir != "" && c.HasData(configs.Node{Data: dir}) && CheckIdentity(c, dir) == nil
}

// isSameDir follows links, because the default directory may be a link to the place where the data has moved.
func isSameDir(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}

// hasOnlyCopies reports whether the data directory dir may have keys that no other node has. It prefers the cluster
// maps in dir to the cluster file, which may be as old as the machine's join. During a change of the map, dir holds
// several maps, and each counts.
func hasOnlyCopies(c *configs.Config, dir string) bool {
	var stored struct {
		Maps []events.Cluster `json:"maps"`
	}
	text, _ := os.ReadFile(filepath.Join(dir, "node.json"))
	if json.Unmarshal(text, &stored) != nil || len(stored.Maps) == 0 {
		return c.Copies < 2
	}

	// Copies is negative for copies = "every-match", which stores a key on every node whose rule matches it. That may
	// be a single node too.
	return slices.ContainsFunc(stored.Maps, func(m events.Cluster) bool { return m.Copies < 2 })
}
