package app

import (
	"context"
	"os"

	"dht/client/cli/doctor"
	"dht/configs"
)

// ExampleConfig is what -c and DHT_CONFIG call the built-in cluster file, for those who have another one that would be found.
const ExampleConfig = "example"

// findConfig finds a cluster file where the environment names none.
func (g *Flags) findConfig() {
	if g.ConfigFile == "" {
		g.foundFile = configs.Find(configs.UserFile(), configs.MachineFile())
		g.ConfigFile = g.foundFile
	}
}

// IsExample reports whether the cluster file is the built-in one.
func (g *Flags) IsExample() bool {
	if g.ConfigFile == ExampleConfig {
		_, err := os.Stat(ExampleConfig)
		return err != nil
	}
	return g.ConfigFile == ""
}

// SetConfig makes file the cluster file, as one that the user has named.
func (g *Flags) SetConfig(file string) { g.ConfigFile, g.foundFile = file, "" }

// ConfigGiven reports whether somebody has said which cluster file to use.
func (g *Flags) ConfigGiven() bool { return g.ConfigFile != g.foundFile }

func (g *Flags) LoadConfig() (*configs.Config, error) {
	if g.IsExample() {
		return configs.LoadExample()
	}
	return configs.Load(g.ConfigFile)
}

// loadClientConfig is load for who wants to reach the nodes. A file that was only found says nothing of servers that
// somebody has named, and they are to hear no password of it.
func (g *Flags) loadClientConfig() (*configs.Config, error) {
	if !g.ConfigGiven() && (g.TCP != "" || g.serversGiven()) {
		return configs.LoadExample()
	}
	return g.LoadConfig()
}

// LocalNodes are the nodes of the file that run on this machine.
func (a *App) LocalNodes(ctx context.Context, c *configs.Config) []configs.Node {
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	return doctor.Here(c, func(name string) bool { return doctor.HasKey(c, name) },
		func(host string) bool { return doctor.Local(ctx, host) })
}
