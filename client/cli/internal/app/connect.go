package app

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/spf13/cobra"

	"dht/client"
	"dht/configs"
	"dht/events"
)

// Client reaches the cluster as the flags, the environment and the cluster file
// say.
func (g *Flags) Client(ctx context.Context) (*client.Client, error) {
	if g.Session.matches(g) {
		return g.Session.share(ctx, client.Options{Timeout: g.Timeout, Level: events.Level(g.level),
			Route: g.requestRoute(), Unshared: g.Unshared})
	}
	return g.Connect(ctx)
}

func (g *Flags) Connect(ctx context.Context) (*client.Client, error) {
	c, err := g.loadClientConfig()
	if err != nil {
		return nil, err
	}
	o, err := g.ClientOptions(c)
	if err != nil {
		return nil, err
	}
	if g.TCP != "" {
		return client.ConnectTCP(ctx, g.TCP, o)
	}
	if len(o.Servers) == 0 { // a cluster without a bus
		return connectAny(ctx, c, o)
	}
	reached, err := client.Connect(o)
	return reached, g.adviseUnreachable(err)
}

// ClientWithFallback is client, but goes over TCP too when the bus of the cluster file
// cannot be reached: the nodes may run without one.
func (g *Flags) ClientWithFallback(ctx context.Context) (*client.Client, error) {
	reached, err := g.Client(ctx)
	if err == nil || g.TCP != "" || g.serversGiven() {
		return reached, err
	}
	c, loadErr := g.LoadConfig()
	if loadErr != nil {
		return nil, loadErr
	}
	o, optionsErr := g.ClientOptions(c)
	if optionsErr != nil {
		return nil, optionsErr
	}
	if reached, tcpErr := connectAny(ctx, c, o); tcpErr == nil {
		return reached, nil
	}
	return nil, err
}

// serversGiven reports whether somebody has said which NATS servers to use.
func (g *Flags) serversGiven() bool { return len(g.servers) > 0 || os.Getenv("NATS_URL") != "" }

// WithClient is what a command runs when all its work is done with a client.
func (g *Flags) WithClient(work func(cmd *cobra.Command, c *client.Client, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		c, err := g.Client(cmd.Context())
		if err != nil {
			return err
		}
		defer c.Close()
		return work(cmd, c, args)
	}
}

// connectAny reaches the first node of c that answers over TCP.
func connectAny(ctx context.Context, c *configs.Config, o client.Options) (reached *client.Client, err error) {
	for _, n := range c.Nodes {
		if reached, err = client.ConnectTCP(ctx, n.Reached().TCP, o); err == nil || errors.Is(err, events.ErrWrongCluster) {
			return reached, err
		}
	}
	return nil, err
}

// requestRoute is whom requests are sent to: everybody hears those that a person types, so that each node can be seen to
// decide. What sends very many goes straight to one node each.
func (g *Flags) requestRoute() client.Route {
	if g.Route == client.RouteAuto && !g.Bulk && g.TCP == "" {
		return client.RouteBroadcast
	}
	return g.Route
}

// ClientOptions say how to reach the cluster of a file, and who the user is there.
func (g *Flags) ClientOptions(c *configs.Config) (client.Options, error) {
	servers := g.servers
	if url := os.Getenv("NATS_URL"); len(servers) == 0 && url != "" {
		servers = []string{url}
	}
	if len(servers) == 0 {
		servers = c.Servers()
	}
	o := client.Options{Servers: servers, Prefix: c.Prefix, Timeout: g.Timeout,
		Level: events.Level(g.level), Route: g.requestRoute(), Unshared: g.Unshared}
	if err := setCredentials(c, &o); err != nil {
		return o, err
	}
	o.NATS = append(o.NATS, nats.Timeout(min(g.Timeout, time.Second)))
	if c.File != configs.Default {
		o.Cluster = c.Name
		return o, nil
	}
	o.Met = func(cluster string) {
		if cluster != c.Name && g.OnClusterName != nil {
			g.OnClusterName(cluster)
		}
	}
	return o, nil
}

// adviseUnreachable says what to do where no node of the cluster file can be reached, and which file that is where nobody has
// named it.
func (g *Flags) adviseUnreachable(err error) error {
	switch {
	case !errors.Is(err, events.ErrUnreachable) || g.TCP != "" || g.serversGiven():
		return err
	case g.IsExample():
		return WithAdvice(err, "dht up starts three nodes on this machine")
	case g.ConfigGiven():
		return WithAdvice(err, "dht doctor says what is wrong")
	}
	return WithAdvice(err, "the cluster file is "+g.ConfigFile+", and dht doctor says what is wrong")
}

// NodeAddresses are where the nodes that are up say that they are reached.
func NodeAddresses(nodes []client.NodeStatus) map[string]events.Addresses {
	at := map[string]events.Addresses{}
	for _, n := range nodes {
		if n.Up {
			at[n.Name] = n.Info.Addresses
		}
	}
	return at
}

func (a *App) NodeStatus(ctx context.Context) ([]client.NodeStatus, error) {
	c, err := a.ClientWithFallback(ctx)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return c.Status(ctx)
}
