package app

import (
	"context"
	"errors"
	"net"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/spf13/cobra"

	"dht/client"
	"dht/client/cli/doctor"
	"dht/client/internal/transport"
	"dht/configs"
	"dht/events"
	"dht/events/util/dial"
	"dht/nodes/placement"
)

// Client connects to the cluster selected by the flags, the environment and the cluster file. In a shell it reuses the
// session's connection if possible. The caller must close the client.
func (g *Flags) Client(ctx context.Context) (*client.Client, error) {
	if g.Login == nil && g.Session.matches(g) {
		return g.Session.share(ctx, client.Options{Timeout: g.RequestTimeout(), Level: g.Level(),
			Route: g.requestRoute(), Unshared: g.Unshared})
	}
	return g.Connect(ctx)
}

// Connect is like [Flags.Client], but always opens a new connection.
func (g *Flags) Connect(ctx context.Context) (*client.Client, error) {
	return Dial(ctx, g, g.connect)
}

// Dial calls connect with the cluster file that applies, and the client options for it.
//
// If the user named only a server, it is unknown whether that server belongs to the cluster of the default cluster
// file. Dial then first tries with that file, and accepts only a certificate of the file's CA, so that the login cannot
// reach a stranger. If the handshake fails, Dial tries again with the built-in example, which has no login file.
func Dial[T any](ctx context.Context, g *Flags,
	connect func(context.Context, *configs.Config, client.Options) (T, error)) (none T, _ error) {
	if g.UsesURLVariable() && g.hasDialedURL != nil {
		g.hasDialedURL.Store(true)
	}

	if c, o, ok := g.pinnedDefault(); ok {
		if conn, err := connect(ctx, c, o); !failedHandshake(err) {
			return conn, err
		}
	}

	c, err := g.loadClientConfig()
	if err != nil {
		return none, err
	}
	o, err := g.ClientOptions(c)
	if err != nil {
		return none, err
	}
	return connect(ctx, c, o)
}

// pinnedDefault returns the default cluster file and its options, if the user has named only a server and the file uses
// TLS. The options are pinned: they accept only certificates of the file's CA. If the file is unusable, ok is false.
// That is no error, because the server may belong to another cluster.
func (g *Flags) pinnedDefault() (c *configs.Config, o client.Options, ok bool) {
	if !g.NamesOnlyServer() {
		return nil, o, false
	}
	c, err := g.LoadConfig()
	if err != nil || c.TLS == "" {
		return nil, o, false
	}
	o, err = g.ClientOptions(c)
	return c, o, err == nil
}

// failedHandshake reports whether err may come from a failed TLS handshake, so that an attempt with other TLS settings
// could succeed. It is false after a failed dial, and after a timeout, as with a frozen server: a second attempt would
// only double the wait.
func failedHandshake(err error) bool {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
		return false
	}
	if cause, ok := errors.AsType[net.Error](err); ok && cause.Timeout() {
		return false
	}
	return errors.Is(err, events.ErrUnreachable)
}

// connect connects over TCP if --tcp was given or the cluster has no bus, and otherwise over the bus.
func (g *Flags) connect(ctx context.Context, c *configs.Config, o client.Options) (*client.Client, error) {
	if g.TCP != "" {
		return client.ConnectTCP(ctx, g.TCP, o)
	}

	// The nodes may have moved since the cluster file was written. Save the addresses that they report; see members.go.
	if g.followsMembers(c) {
		o.OnInfo = func(infos []events.Info) { rememberAddresses(c, infos) }
	}
	if len(o.Servers) == 0 { // a cluster without a bus
		return connectAny(ctx, Dialable(c), o)
	}
	conn, err := g.connectBus(ctx, c, o)
	if len(c.NATS) > 0 && transport.IsTLSFailure(err) { // err names the cause, and dht doctor knows no more
		return conn, err
	}
	return conn, g.adviseUnreachable(err)
}

// ClientWithFallback is like [Flags.Client], but tries TCP if the bus of the cluster file is unreachable, because the
// nodes may be running with --no-bus.
func (g *Flags) ClientWithFallback(ctx context.Context) (*client.Client, error) {
	conn, err := g.Client(ctx)
	if err == nil || g.TCP != "" || g.serversGiven() {
		return conn, err
	}

	c, loadErr := g.LoadConfig()
	if loadErr != nil {
		return nil, loadErr
	}
	o, optionsErr := g.ClientOptions(c)
	if optionsErr != nil {
		return nil, optionsErr
	}

	if conn, tcpErr := connectAny(ctx, Dialable(c), o); tcpErr == nil {
		return conn, nil
	}
	return nil, err
}

// serversGiven reports whether the user named the NATS servers.
func (g *Flags) serversGiven() bool { return len(g.namedServers()) > 0 }

// WithClient returns a cobra RunE function that connects, calls work, and closes the client.
func (g *Flags) WithClient(
	work func(cmd *cobra.Command, c *client.Client, args []string) error,
) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		c, err := g.Client(cmd.Context())
		if err != nil {
			return err
		}
		defer c.Close()
		return work(cmd, c, args)
	}
}

// headStart is how long a node has to accept a connection before the next one is tried too.
const headStart = 100 * time.Millisecond

// connectAny connects to the first node of c that responds over TCP. It begins with those on this machine, and starts
// the next attempt when one has failed, or after headStart.
func connectAny(ctx context.Context, c *configs.Config, o client.Options) (conn *client.Client, err error) {
	addrs := tcpAddrs(ctx, c)
	try := func(ctx context.Context, i int) (*client.Client, error) { return client.ConnectTCP(ctx, addrs[i], o) }
	for conn, err = range dial.Staggered(ctx, len(addrs), headStart, try, func(c *client.Client) { _ = c.Close() }) {
		// A node of another cluster ends the search too.
		if err == nil || errors.Is(err, events.ErrWrongCluster) {
			break
		}
	}
	return conn, err
}

// tcpAddrs returns the TCP addresses of the nodes of c, those on this machine first.
func tcpAddrs(ctx context.Context, c *configs.Config) []string {
	var local, others []string
	for _, n := range c.Nodes {
		addr := n.Reached().TCP
		if host, _, _ := net.SplitHostPort(addr); net.ParseIP(host) != nil && doctor.Local(ctx, host) {
			local = append(local, addr)
		} else {
			others = append(others, addr)
		}
	}
	return append(local, others...)
}

// requestRoute returns how requests are routed. Single requests are broadcast, so that the user can see each node's
// decision. Bulk commands address the owners directly.
func (g *Flags) requestRoute() client.Route {
	if g.Route == client.RouteAuto && !g.Bulk && g.TCP == "" {
		return client.RouteBroadcast
	}
	return g.Route
}

// ClientOptions returns the addresses, credentials and settings for connecting to the cluster of c.
func (g *Flags) ClientOptions(c *configs.Config) (client.Options, error) {
	servers := g.namedServers()
	if len(servers) == 0 {
		servers = Dialable(c).Servers()
	}

	o := client.Options{Servers: servers, Prefix: c.Prefix, Timeout: g.RequestTimeout(),
		Level: g.Level(), Route: g.requestRoute(), Unshared: g.Unshared}
	if err := setCredentials(c, g.chooseLogin(c, &o), g.NamesOnlyServer(), &o); err != nil {
		return o, err
	}
	o.NATS = append(o.NATS, nats.Timeout(min(g.Timeout, time.Second)))

	// If the user has a cluster file, the cluster must have the name in that file. With the built-in example, a name
	// other than its own or the default cluster's only causes a note.
	if c.File != configs.Default {
		o.Cluster = c.Name
		return o, nil
	}
	o.Met = func(cluster string) {
		if g.OnClusterName != nil && (cluster != c.Name || !g.isDefaultCluster(cluster)) {
			g.OnClusterName(cluster)
		}
	}
	return o, nil
}

// DirectOptions is like [Flags.ClientOptions], for a TCP connection to a node of c. It ignores a named server, whose
// login may be meant for another cluster.
func (g *Flags) DirectOptions(c *configs.Config) (client.Options, error) {
	own := *g
	own.IgnoreServer()
	return own.ClientOptions(c)
}

// chooseLogin returns the login that overrides the environment and the login file, if there is one: that typed at a
// prompt, or else that in the named server's URL. Direct connections to nodes then use the same login as the bus.
func (g *Flags) chooseLogin(c *configs.Config, o *client.Options) *Login {
	// The login of an external NATS server may be unknown to the nodes, and --tcp uses no URL.
	user, password := transport.URLLogin(o.Servers)
	if user == "" || len(c.NATS) > 0 || g.TCP != "" {
		return g.Login
	}

	if g.Login == nil {
		return &Login{user, password}
	}
	// The NATS library would prefer the login in the URL.
	o.Servers = strings.Split(client.Addresses(strings.Join(o.Servers, ",")), ",")
	return g.Login
}

// adviseUnreachable adds a suggested next step to an error about unreachable nodes. It names the cluster file if that
// came from a default location.
func (g *Flags) adviseUnreachable(err error) error {
	switch {
	case !errors.Is(err, events.ErrUnreachable) || g.TCP != "" || g.serversGiven():
		return err
	case g.IsExample():
		return WithAdvice(err, g.MissedConfig("run dht up to start three nodes on this machine"))
	case g.ConfigGiven():
		return WithAdvice(err, g.doctorAdvice())
	}
	return WithAdvice(err, "the cluster file is "+g.ConfigFile+"; "+g.doctorAdvice())
}

// NodeAddresses returns the addresses that the running nodes advertise, by node name.
func NodeAddresses(nodes []client.NodeStatus) map[string]events.Addresses {
	at := map[string]events.Addresses{}
	for _, n := range nodes {
		if n.Up {
			at[n.Name] = n.Info.Addresses
		}
	}
	return at
}

// StatusAndMap returns the status of every node, and the newest map. It fetches the status first, because the newest
// map may have reached just one node so far.
func StatusAndMap(ctx context.Context, c *client.Client) ([]client.NodeStatus, *placement.Map, error) {
	nodes, err := c.Status(ctx)
	if err != nil {
		return nil, nil, err
	}
	m, err := c.Map(ctx)
	return nodes, m, err
}

// NodeStatus connects, and returns the status of every node.
func (a *App) NodeStatus(ctx context.Context) ([]client.NodeStatus, error) {
	c, err := a.ClientWithFallback(ctx)
	if err != nil {
		return nil, err
	}
	defer c.Close()

	return c.Status(ctx)
}
