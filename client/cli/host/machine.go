package host

import (
	"context"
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
	"dht/events/util/sleep"
	"dht/nodes/origin"
	"dht/nodes/placement"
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
	recordChoiceOfDefault(c, self)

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

// recordChoiceOfDefault notes that the user has named the default directory in place of one that is gone. It does not
// wait for the start to succeed: a node whose key is revoked needs dht join first, which cannot name a directory.
func recordChoiceOfDefault(c *configs.Config, self configs.Node) {
	m := c.Machine(self.Name)
	isChosen := self.Data == c.DefaultDataFolder(self) && c.HasData(self)
	if isChosen && m.Previous != "" && !c.HasData(configs.Node{Data: m.Data}) {
		m.Previous = ""
		_ = c.SaveMachine(self.Name, m) // the configuration directory may be read-only
	}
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

// showsRun reports whether a node has written the record of its machine. dht init writes a record too, which has
// neither a data directory nor a map. A node with a journal in a stream records only the map.
func showsRun(m configs.Machine) bool { return m.Data != "" || m.SettledMap.Epoch > 0 }

// lastRun returns what the record of a machine shows of the node's previous process.
func lastRun(m configs.Machine) origin.LastRun {
	return origin.LastRun{
		IsRecorded: showsRun(m) || m.IsEarlyBackup(),
		IsAssumed:  m.IsEarlyBackup(),
		HeldKeys:   showsRun(m) && !m.NeverHeldKeys,
		Epoch:      m.SettledMap.Epoch,
	}
}

// recordRun notes in the configuration directory how the node runs.
func (n *Node) recordRun() {
	n.changeRecord(func(m *configs.Machine) {
		m.OwnAddress = n.settingsFile.ownAddress
		m.Redis = n.o.Redis
		if n.journal.inStream() {
			m.Data = ""
			m.Previous = ""
		}
	})
	if n.journal.inStream() {
		return
	}

	if err := remembered.SaveIdentity(n.config, n.config.DataFolder(n.self)); err != nil {
		n.log.Warn("cannot record the cluster's identity in the data directory", "err", err)
	}
	n.recordDataDir()
}

// recordDataDir notes the node's data directory in the record of the machine. Until the node serves from that
// directory, the record keeps the last one, so that the node returns there.
func (n *Node) recordDataDir() {
	if n.journal.inStream() {
		return
	}

	dir, _ := filepath.Abs(n.config.DataFolder(n.self))
	n.changeRecord(func(m *configs.Machine) {
		serves := n.node.Missing() == nil && !n.node.Refilling()
		if m.Data != dir && (m.Data == "" || serves) {
			m.Previous = m.Data
			m.Data = dir
		}
		// A user who names the default directory has chosen it over the previous one. A node that merely falls back to
		// it, as when a disk is not mounted, has not.
		if named := n.o.Node.Data != ""; named && m.Data == n.config.DefaultDataFolder(n.self) {
			m.Previous = ""
		}
	})
}

// recordMaps notes the node's maps in the record of the machine, and whether any keys are left to move.
func (n *Node) recordMaps() {
	view := n.node.Members().View()
	if n.node.Missing() != nil {
		return
	}

	n.changeRecord(func(m *configs.Machine) {
		// A later map in the record shows that the store was restored, unless the running cluster has supplied the maps.
		saved := remembered.Maps(n.config, n.self.Name)
		isBehind := view.Map.Epoch() < m.SettledMap.Epoch || (saved != nil && view.Map.Epoch() < saved[0].Epoch())
		if isBehind && len(n.o.Maps) == 0 {
			return
		}

		if view.HandoverDone() {
			m.SettledMap = view.Map.ID()
		}
		if earlier := view.EarlierInUse(); earlier != nil {
			maps := clustersOf(append([]*placement.Map{view.Map}, earlier...))
			if err := remembered.SaveMaps(n.config, n.self.Name, maps); err != nil {
				n.log.Debug("cannot save the cluster map beside the cluster file", "err", err)
			}
		}
	})
}

// recordFirstKey waits until the node has stored a record or stops, and then updates the record of the machine.
func (n *Node) recordFirstKey(ctx context.Context) {
	for n.journal.Newest().IsZero() && sleep.For(ctx, n.node.UntilHeartbeat()) == nil {
	}
	n.changeRecord(func(*configs.Machine) {})
}

// changeRecord updates the record of the machine, unless the configuration directory is read-only. Each update also
// notes whether the node has ever held a key.
func (n *Node) changeRecord(change func(*configs.Machine)) {
	n.recordMu.Lock()
	defer n.recordMu.Unlock()

	m := n.config.Machine(n.self.Name)
	m.NeverHeldKeys = !lastRun(m).HeldKeys && n.journal.Newest().IsZero()
	change(&m)

	unstarted := ""
	if showsRun(m) {
		unstarted = m.Unstarted
		m.Unstarted = ""
	}
	if err := n.config.SaveMachine(n.self.Name, m); err != nil {
		n.log.Debug("cannot update the record of the machine beside the cluster file", "err", err)
	} else if unstarted != "" {
		_ = os.Remove(unstarted) // it may belong to another user
	}
}
