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

// example is what -c and DHT_CONFIG call the built-in cluster file, for those who have another one that would be found.
const example = "example"

// locate finds a cluster file where the environment names none.
func (g *global) locate() {
	if g.config == "" {
		g.found = configs.Find(configs.UserFile(), configs.MachineFile())
		g.config = g.found
	}
}

// isExample reports whether the cluster file is the built-in one.
func (g *global) isExample() bool {
	if g.config == example {
		_, err := os.Stat(example)
		return err != nil
	}
	return g.config == ""
}

// choose makes file the cluster file, as one that the user has named.
func (g *global) choose(file string) { g.config, g.found = file, "" }

// isSaid reports whether somebody has said which cluster file to use.
func (g *global) isSaid() bool { return g.config != g.found }

func (g *global) load() (*configs.Config, error) {
	if g.isExample() {
		return configs.LoadExample()
	}
	return configs.Load(g.config)
}

// loadForClient is load for who wants to reach the nodes. A file that was only found says nothing of servers that
// somebody has named, and they are to hear no password of it.
func (g *global) loadForClient() (*configs.Config, error) {
	if !g.isSaid() && (g.tcp != "" || g.serversNamed()) {
		return configs.LoadExample()
	}
	return g.load()
}

// advised is an error with what to do. Who does just that takes it off.
type advised struct {
	error
	advice string
}

func (a advised) Error() string { return a.error.Error() + "; " + a.advice }

func (a advised) Unwrap() error { return a.error }

// advise says what to do where no node of the cluster file can be reached, and which file that is where nobody has
// named it.
func (g *global) advise(err error) error {
	switch {
	case !errors.Is(err, events.ErrUnreachable) || g.tcp != "" || g.serversNamed():
		return err
	case g.isExample():
		return advised{err, "dht up starts three nodes on this machine"}
	case g.isSaid():
		return advised{err, "dht doctor says what is wrong"}
	}
	return advised{err, "the cluster file is " + g.config + ", and dht doctor says what is wrong"}
}

const (
	apart    = 100 // ports between two places where the example may listen
	maxApart = 50  // places that are tried
)

// besideOthers lets the example listen elsewhere while other programs have its ports. Commands of this user find it
// there, until forget.
func (a *app) besideOthers(ctx context.Context, list []process) (forget func(), err error) {
	forget = func() {}
	hasNodes := slices.ContainsFunc(list, func(p process) bool { return p.node() != "" })
	if !hasNodes || !a.isExample() || a.isUp(ctx) {
		return forget, nil
	}
	if err := configs.ForgetExample(); err != nil { // somebody has killed it
		return forget, err
	}
	usual, err := a.load()
	if err != nil {
		return forget, err
	}
	taken := takenPort(usual)
	if taken == "" {
		return forget, nil
	}
	for n := apart; n <= apart*maxApart; n += apart {
		if c := usual.Higher(n); takenPort(c) == "" {
			a.note("Another program has %s, so all ports are higher by %d. Your commands find the nodes there.", taken, n)
			return func() { _ = configs.ForgetExample() }, configs.SaveExample(c)
		}
	}
	return forget, nil // the nodes say which ports they want
}

// isUp reports whether some node of the cluster file answers.
func (a *app) isUp(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	nodes, err := a.nodes(ctx)
	for _, n := range nodes {
		if err == nil && n.Up {
			return true
		}
	}
	return false
}

// takenPort is an address of the file on which nobody can listen, empty where there is none.
func takenPort(c *configs.Config) string {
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
