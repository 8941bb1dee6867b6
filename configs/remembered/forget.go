package remembered

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"dht/configs"
)

// Forget sets aside all that the machine of a stopped node knows about users, revocations and other settings, so that
// the node cannot spread it. The files get the suffix ".replaced". The node then fetches the settings from its peers.
//
// id identifies the cluster that the machine joins. The data directory of another cluster is left alone.
func Forget(c *configs.Config, self configs.Node, id string) error {
	paths := append(Places(c), c.UsersFile(), backupDir(c, Commands))
	data := c.DataFolder(self)
	if idIn(data) == id {
		paths = append(paths, filepath.Join(data, FileName), filepath.Join(data, MembersFile))
	}

	for _, path := range paths {
		if _, err := os.Lstat(path); err != nil { // the node cannot read it either
			continue
		}
		aside := path + ".replaced"
		if err := errors.Join(os.RemoveAll(aside), os.Rename(path, aside)); err != nil {
			return fmt.Errorf("set the old settings aside: %w", err)
		}
	}
	return nil
}
