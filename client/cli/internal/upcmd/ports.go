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
	portStep     = 100 // offset between the port ranges to try
	maxPortSteps = 50  // how many ranges to try
)

// relocateExample moves the example cluster to higher ports if another program uses one of its own. It saves the new
// ports for this user's other commands, until forget is called.
func relocateExample(ctx context.Context, a *app.App, list []process) (forget func(), err error) {
	forget = func() {}
	hasNodes := slices.ContainsFunc(list, func(p process) bool { return p.node() != "" })
	if !hasNodes || !a.IsExample() || anyNodeUp(ctx, a) {
		return forget, nil
	}
	if err := configs.ForgetExample(); err != nil { // left over if dht up was killed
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
	return forget, nil // the nodes will report the busy ports
}

// anyNodeUp reports whether any node of the cluster file responds.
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

// busyAddress returns an address in c that cannot be bound, or "" if all are free.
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
