package host

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"

	"dht/configs"
	"dht/configs/remembered"
	"dht/events"
	"dht/events/util/shellword"
	"dht/events/util/sleep"
	"dht/nodes/origin"
	"dht/nodes/placement"
	"dht/nodes/redis/local"
	"dht/nodes/replica"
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

// machineRecord keeps the record of a running node up to date.
type machineRecord struct {
	config         *configs.Config
	self           configs.Node
	isDirNamed     bool // the user has named the data directory
	hasCurrentMaps bool // the running cluster has supplied the maps; see [Options.Maps]
	journal        *journal
	log            *slog.Logger

	mu sync.Mutex // serializes updates
}

// newMachineRecord returns the record of self, which [chooseDataDir] has returned for o.Node.
func newMachineRecord(o Options, self configs.Node, j *journal) *machineRecord {
	return &machineRecord{
		config:         o.Config,
		self:           self,
		isDirNamed:     o.Node.Data != "",
		hasCurrentMaps: len(o.Maps) > 0,
		journal:        j,
		log:            o.Logger,
	}
}

// noteRun records how the node runs.
func (r *machineRecord) noteRun(node *replica.Node, ownAddress, redis string) {
	r.update(func(m *configs.Machine) {
		m.OwnAddress = ownAddress
		m.Redis = redis
		if r.journal.inStream() {
			m.Data = ""
			m.Previous = ""
		}
	})
	if r.journal.inStream() {
		return
	}

	if err := remembered.SaveIdentity(r.config, r.config.DataFolder(r.self)); err != nil {
		r.log.Warn("cannot record the cluster's identity in the data directory", "err", err)
	}
	r.noteDataDir(node)
}

// noteDataDir records the node's data directory. Until the node serves from that directory, the record keeps the last
// one, so that the node returns there.
func (r *machineRecord) noteDataDir(node *replica.Node) {
	if r.journal.inStream() {
		return
	}

	dir, _ := filepath.Abs(r.config.DataFolder(r.self))
	r.update(func(m *configs.Machine) {
		serves := node.Missing() == nil && !node.Refilling()
		if m.Data != dir && (m.Data == "" || serves) {
			m.Previous = m.Data
			m.Data = dir
		}
		// A user who names the default directory has chosen it over the previous one. A node that merely falls back to
		// it, as when a disk is not mounted, has not.
		if r.isDirNamed && m.Data == r.config.DefaultDataFolder(r.self) {
			m.Previous = ""
		}
	})
}

// noteMaps records the node's maps, and whether any keys are left to move.
func (r *machineRecord) noteMaps(node *replica.Node) {
	view := node.Members().View()
	if node.Missing() != nil {
		return
	}

	r.update(func(m *configs.Machine) {
		// A later map in the record shows that the store was restored, unless the running cluster has supplied the maps.
		saved := remembered.Maps(r.config, r.self.Name)
		isBehind := view.Map.Epoch() < m.SettledMap.Epoch || (saved != nil && view.Map.Epoch() < saved[0].Epoch())
		if isBehind && !r.hasCurrentMaps {
			return
		}

		if view.HandoverDone() {
			m.SettledMap = view.Map.ID()
		}
		if earlier := view.EarlierInUse(); earlier != nil {
			maps := clustersOf(append([]*placement.Map{view.Map}, earlier...))
			if err := remembered.SaveMaps(r.config, r.self.Name, maps); err != nil {
				r.log.Debug("cannot save the cluster map beside the cluster file", "err", err)
			}
		}
	})
}

// noteFirstKey waits until the node has stored a key or stops, and then updates the record.
func (r *machineRecord) noteFirstKey(ctx context.Context, node *replica.Node) {
	for r.journal.Newest().IsZero() && sleep.For(ctx, node.UntilHeartbeat()) == nil {
	}
	r.update(func(*configs.Machine) {})
}

// update changes the record, unless the configuration directory is read-only. Each update also notes whether the node
// has ever held a key.
func (r *machineRecord) update(change func(*configs.Machine)) {
	r.mu.Lock()
	defer r.mu.Unlock()

	m := r.config.Machine(r.self.Name)
	m.NeverHeldKeys = !lastRun(m).HeldKeys && r.journal.Newest().IsZero()
	change(&m)

	unstarted := ""
	if showsRun(m) {
		unstarted = m.Unstarted
		m.Unstarted = ""
	}
	if err := r.config.SaveMachine(r.self.Name, m); err != nil {
		r.log.Debug("cannot update the record of the machine beside the cluster file", "err", err)
	} else if unstarted != "" {
		_ = os.Remove(unstarted) // it may belong to another user
	}
}
