package cli

import (
	"context"
	"errors"
	"net"
	"os"
	"slices"
	"time"

	"dht/configs"
	"dht/events"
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

// adviceError is an error with what to do. Who does just that takes it off.
type adviceError struct {
	error
	advice string
}

func (a adviceError) Error() string { return a.error.Error() + "; " + a.advice }

func (a adviceError) Unwrap() error { return a.error }

// adviseUnreachable says what to do where no node of the cluster file can be reached, and which file that is where nobody has
// named it.
func (g *Flags) adviseUnreachable(err error) error {
	switch {
	case !errors.Is(err, events.ErrUnreachable) || g.TCP != "" || g.serversGiven():
		return err
	case g.IsExample():
		return adviceError{err, "dht up starts three nodes on this machine"}
	case g.ConfigGiven():
		return adviceError{err, "dht doctor says what is wrong"}
	}
	return adviceError{err, "the cluster file is " + g.ConfigFile + ", and dht doctor says what is wrong"}
}

const (
	portStep     = 100 // ports between two places where the example may listen
	maxPortSteps = 50  // places that are tried
)

// relocateExample lets the example listen elsewhere while other programs have its ports. Commands of this user find it
// there, until forget.
func (a *App) relocateExample(ctx context.Context, list []process) (forget func(), err error) {
	forget = func() {}
	hasNodes := slices.ContainsFunc(list, func(p process) bool { return p.node() != "" })
	if !hasNodes || !a.IsExample() || a.anyNodeUp(ctx) {
		return forget, nil
	}
	if err := configs.ForgetExample(); err != nil { // somebody has killed it
		return forget, err
	}
	usual, err := a.LoadConfig()
	if err != nil {
		return forget, err
	}
	taken := busyAddress(usual)
	if taken == "" {
		return forget, nil
	}
	for n := portStep; n <= portStep*maxPortSteps; n += portStep {
		if c := usual.Higher(n); busyAddress(c) == "" {
			a.Notef("Another program has %s, so all ports are higher by %d. Your commands find the nodes there.", taken, n)
			return func() { _ = configs.ForgetExample() }, configs.SaveExample(c)
		}
	}
	return forget, nil // the nodes say which ports they want
}

// anyNodeUp reports whether some node of the cluster file answers.
func (a *App) anyNodeUp(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	nodes, err := a.NodeStatus(ctx)
	for _, n := range nodes {
		if err == nil && n.Up {
			return true
		}
	}
	return false
}

// busyAddress is an address of the file on which nobody can listen, empty where there is none.
func busyAddress(c *configs.Config) string {
	for _, n := range c.Nodes {
		for _, l := range n.Listens() {
			free, err := net.Listen("tcp", l.Addr)
			if err != nil {
				return l.Addr
			}
			_ = free.Close()
		}
	}
	return ""
}
