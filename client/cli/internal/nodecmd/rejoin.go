package nodecmd

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"dht/client/cli/host"
	"dht/client/cli/internal/app"
	"dht/configs"
	"dht/configs/setup"
	"dht/events"
	"dht/nodes/invite"
	"dht/nodes/store"
)

// A machine that joins by token may have files from an earlier membership. Its new credentials replace the old ones, so
// that the same commands and services start its node afterwards.

// defaultDir returns the directory of the default cluster file, or of the file that dht init has linked it to.
func defaultDir() string {
	if target, err := os.Readlink(configs.UserFile()); err == nil && filepath.IsAbs(target) {
		return filepath.Dir(target) // the target is missing during a join
	}
	return filepath.Dir(configs.UserFile())
}

// reuseDir moves the enrollment to the default directory if that has an earlier key of the node.
func (e *enrollment) reuseDir(g invite.Grant) error {
	dir, file := defaultDir(), e.file()
	if dir == e.dir || !setup.HasNodeKey(dir, e.token.Name, g.OldKeys) {
		return nil
	}
	e.dir = dir
	if err := e.save(); err != nil {
		return err
	}
	return errors.Join(os.Remove(file), os.Remove(filepath.Dir(file)))
}

// keepDataDir copies the node's data setting from the machine's old cluster file, if any, to the one in g.
func (e *enrollment) keepDataDir(g *invite.Grant) error {
	old, err := configs.Load(setup.File(e.dir))
	if err != nil {
		return nil
	}
	file, err := configs.Parse(old.File, g.Cluster)
	if err != nil {
		return err
	}
	was, _ := old.Node(e.token.Name)
	if i := slices.IndexFunc(file.Nodes, func(n configs.Node) bool { return n.Name == was.Name }); i >= 0 {
		file.Nodes[i].Data = was.Data
		g.Cluster, err = file.Text()
	}
	return err
}

// checkData refuses a data directory with keys from an earlier membership, or sets it aside if they were declared lost.
// A node that is still a member keeps its data.
func (e *enrollment) checkData(g invite.Grant, log *slog.Logger) error {
	r, self, err := e.cluster(&g)
	if err != nil {
		return err
	}
	check := r.checkJoin
	if r.m.Index(self.Name) >= 0 {
		check = r.checkReturn
	}
	givenUp, err := check(self.Name, r.file.DataFolder(self))
	if errors.Is(err, events.ErrLocked) {
		return app.WithAdvice(err, "stop the node "+self.Name+" on this machine, then run the same command again")
	}
	if err != nil || !givenUp {
		return err
	}
	aside, err := host.SetAside(r.file, self)
	if err == nil {
		log.Warn(startsAsNew, "old data kept as", aside)
	}
	return err
}

// checkReturn is like [discoveredCluster.checkJoin] for a member that was invited again, whose data may be missing.
func (r discoveredCluster) checkReturn(name, dir string) (givenUp bool, err error) {
	report, err := store.Check(dir, store.Options{})
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, events.ErrWrongFolder) {
		return false, nil
	}
	return err == nil && r.m.Lost(name) > report.Owner.Map.Epoch, err
}
