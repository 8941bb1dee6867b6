package nodecmd

import (
	"log/slog"
	"path/filepath"

	"dht/client/cli/doctor"
	"dht/configs"
	"dht/configs/setup"
)

// restoreDefault makes c the user's default cluster if its directory has the CA key, and there is no default. dht init
// has made that link, but a backup of the directory lacks it.
//
// Nobody may be watching a node start, so it replaces nothing: a dangling link may lead to a disk that is not mounted
// yet, and other files may be those of an interrupted join.
func restoreDefault(c *configs.Config, log *slog.Logger) {
	if !doctor.HasKey(c, "ca") || configs.Find(configs.UserFile(), configs.MachineFile()) != "" {
		return
	}

	const noDefault = "this user has no default cluster: pass the cluster file to commands with -c"
	dir := filepath.Dir(configs.UserFile())
	if _, _, used := setup.Identity(dir); used {
		log.Info(noDefault, "file", c.File, "because", dir+" has files of another cluster")
		return
	}

	file, err := configs.MakeFound(configs.Find(c.File))
	if err != nil {
		log.Info(noDefault, "file", c.File, "because", err)
		return
	}
	log.Info(c.Name+" is now this user's default cluster", "file", file, "link", configs.UserFile())
}
