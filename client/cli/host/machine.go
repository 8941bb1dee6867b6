package host

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"dht/configs"
	"dht/configs/remembered"
	"dht/events"
	"dht/events/util/shellword"
	"dht/nodes/redis/local"
)

// The configuration directory has a record of where each node last ran on this machine; see [configs.Machine]. It
// outlives the data directory, so a node can notice that it is about to start without its data.

// chooseDataDir returns self with its data directory filled in, and checks that the directory belongs to the cluster.
func chooseDataDir(c *configs.Config, self configs.Node, log *slog.Logger) (configs.Node, error) {
	if c.InStream(self) {
		return self, nil
	}

	dir := c.DataFolder(self)
	last := c.Machine(self.Name).Data
	// No data directory is configured, so the node uses the one of its last run, but this user cannot read it.
	if _, err := os.ReadDir(dir); self.Data == "" && dir == last && errors.Is(err, fs.ErrPermission) {
		return self, fmt.Errorf("%w: %s last ran with its data in %s, which this user cannot read: "+
			"run it as the same user, or give the directory to this one as %s; if the data is lost, delete %s",
			events.ErrWrongFolder, self.Name, dir, c.DefaultDataFolder(self), c.RecordFile(self.Name))
	}

	if move := remembered.FindMove(c, self); move != nil {
		return self, move.Refusal(nodeCommand(c, self.Name))
	}

	const startsEmpty = "this node has run before, but starts with an empty data directory"
	switch abs, _ := filepath.Abs(dir); {
	// An empty last means that there is no record of an earlier run on this machine.
	case last == "":
	case !c.HasData(self) && abs == last:
		log.Warn(startsEmpty, "dir", last)
	case !c.HasData(self):
		log.Warn(startsEmpty, "was", last, "now", dir)
	case abs != last:
		log.Warn("this node starts with another data directory than in its last run", "was", last, "now", dir)
	}

	if filepath.IsAbs(dir) {
		self.Data = dir
	}
	return self, remembered.CheckIdentity(c, dir)
}

// nodeCommand returns the command that starts a node of c as in its last run.
func nodeCommand(c *configs.Config, name string) string {
	args := []string{"dht", "-c", c.File, "node", name}
	if redis := c.Machine(name).Redis; redis != "" {
		args = append(args, "--redis", redis)
		if !local.Addr(redis).IsLocal() {
			args = append(args, "--redis-insecure")
		}
	}
	return shellword.Join(args...)
}

// recordMachine notes in the configuration directory where the node runs, unless that directory is read-only.
func recordMachine(c *configs.Config, self configs.Node, m configs.Machine, log *slog.Logger) {
	last := c.Machine(self.Name)
	m.SettledMap = last.SettledMap
	if !c.InStream(self) {
		m.Data, _ = filepath.Abs(c.DataFolder(self))
		m.Previous = last.Previous
		if last.Data != m.Data {
			m.Previous = last.Data
		}

		if err := remembered.SaveIdentity(c, m.Data); err != nil {
			log.Warn("cannot record the cluster's identity in the data directory", "err", err)
		}
	}
	if err := c.SaveMachine(self.Name, m); err != nil {
		log.Debug("cannot record the data directory beside the cluster file", "err", err)
	}
}

// recordSettledMap notes the current map in the record of the machine, if no keys are left to move under it.
func (n *Node) recordSettledMap() {
	view := n.node.Members().View()
	if !view.HandoverDone() {
		return
	}

	m := n.config.Machine(n.self.Name)
	m.SettledMap = view.Map.ID()
	if err := n.config.SaveMachine(n.self.Name, m); err != nil {
		n.log.Debug("cannot record the cluster map beside the cluster file", "err", err)
	}
}
