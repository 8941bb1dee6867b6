package upcmd

import (
	"context"
	"net"
	"slices"
	"time"

	"dht/client/cli/internal/app"
	"dht/configs"
)

const (
	portStep     = 100 // ports between two places where the example may listen
	maxPortSteps = 50  // places that are tried
)

// relocateExample lets the example listen elsewhere while other programs have its ports. Commands of this user find it
// there, until forget.
func relocateExample(ctx context.Context, a *app.App, list []process) (forget func(), err error) {
	forget = func() {}
	hasNodes := slices.ContainsFunc(list, func(p process) bool { return p.node() != "" })
	if !hasNodes || !a.IsExample() || anyNodeUp(ctx, a) {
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
func anyNodeUp(ctx context.Context, a *app.App) bool {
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
