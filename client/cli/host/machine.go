package host

import (
	"log/slog"
	"path/filepath"

	"dht/configs"
)

// recordMachine notes in the configuration directory where the node runs, unless that directory is read-only.
func recordMachine(c *configs.Config, self configs.Node, ownAddress string, log *slog.Logger) {
	m := configs.Machine{OwnAddress: ownAddress}
	if !c.InStream(self) {
		m.Data, _ = filepath.Abs(c.DataFolder(self))
	}
	if err := c.SaveMachine(self.Name, m); err != nil {
		log.Debug("cannot record the data directory beside the cluster file", "err", err)
	}
}
