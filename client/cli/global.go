package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"dht/client"
	"dht/configs"
	"dht/events"
)

// global holds the flags that every command takes. Flags win over the
// environment, the environment over the cluster file.
type global struct {
	config  string // FILE; empty is the example
	found   string // the cluster file that config is where nobody has named one
	servers []string
	tcp     string
	json    bool
	quiet   bool
	timeout time.Duration
	level   string
	dns     string
	many    bool                 // the command asks for very many keys
	route   client.Route         // for dht bench, as is what follows
	apart   bool                 // callers share no messages
	session *session             // of a shell, whose lines share one connection
	met     func(cluster string) // gets the name of the cluster, where nobody has named one
}

// defaults are the flags when none is given.
func defaults() global {
	g := global{config: os.Getenv("DHT_CONFIG"), dns: os.Getenv(dnsVariable), timeout: client.DefaultTimeout}
	g.locate()
	return g
}

// register makes what g holds the default of each flag.
func (g *global) register(f *pflag.FlagSet) {
	f.VarP(configFlag{g}, "config", "c",
		"cluster `FILE`; without one that of this user or machine, else three nodes here, which is -c example (DHT_CONFIG)")
	f.VarP(&serverList{list: &g.servers}, "server", "s", "NATS `URL` to connect to; may be repeated (NATS_URL)")
	f.StringVar(&g.tcp, "tcp", g.tcp, "talk to the node at `ADDR` over TCP instead of the bus")
	f.BoolVar(&g.json, "json", g.json, "print JSON; errors too")
	f.BoolVarP(&g.quiet, "quiet", "q", g.quiet, "print data and errors only")
	f.DurationVar(&g.timeout, "timeout", g.timeout, "how long a request may take")
	f.StringVar(&g.dns, "dns", g.dns,
		"ask the DNS server at `ADDR` for names, where the system does not say which ("+dnsVariable+")")
	f.StringVar(&g.level, "level", g.level,
		"`LEVEL` at which a key's owners must agree: one, quorum (more than half, the default) or all")
}

// configFlag is -c. A file that it names counts as chosen, even if it is the one that would be found anyway.
type configFlag struct{ g *global }

func (f configFlag) Set(file string) error { f.g.choose(file); return nil }
func (f configFlag) String() string        { return f.g.config }
func (f configFlag) Type() string          { return "string" }

// serverList is a flag that takes addresses, with commas between them, as often as
// it is given. It takes any text: an error of a flag shows it, and a password may
// be part of it.
type serverList struct {
	list  *[]string
	given bool
}

func (l *serverList) Set(text string) error {
	if !l.given { // the default does not count
		*l.list, l.given = nil, true
	}
	*l.list = append(*l.list, strings.Split(text, ",")...)
	return nil
}

func (l *serverList) Type() string   { return "strings" }
func (l *serverList) String() string { return "" }

// The methods of [pflag.SliceValue] let others see what was given.

func (l *serverList) GetSlice() []string          { return *l.list }
func (l *serverList) Append(text string) error    { *l.list = append(*l.list, text); return nil }
func (l *serverList) Replace(list []string) error { *l.list = list; return nil }

// check refuses flags that make no sense.
func (g *global) check() error {
	if g.timeout <= 0 {
		return fmt.Errorf("%w--timeout %v: a request takes some time", errUsage, g.timeout)
	}
	if _, err := events.ParseLevel(g.level); g.level != "" && err != nil {
		return fmt.Errorf("%w--level %s: it is one, quorum or all", errUsage, g.level)
	}
	if _, err := dnsServer(g.dns); g.dns != "" && err != nil {
		return fmt.Errorf("%w--dns %s: %w", errUsage, g.dns, err)
	}
	if g.session != nil && g.dns != g.session.dns {
		return fmt.Errorf("%w--dns is for all lines: dht shell --dns %s", errUsage, g.dns)
	}
	if err := configs.CheckAddress(g.tcp); g.tcp != "" && err != nil {
		return fmt.Errorf("%w--tcp %s %w", errUsage, client.Addresses(g.tcp), err) // a URL with a password, for one
	}
	return nil
}

// busOnly refuses --tcp where a command needs the bus.
func (g *global) busOnly(cmd *cobra.Command) error {
	if g.tcp != "" {
		return fmt.Errorf("%w%s works on the bus only, not with --tcp", errUsage, cmd.Name())
	}
	return nil
}

// client reaches the cluster as the flags, the environment and the cluster file
// say.
func (g *global) client(ctx context.Context) (*client.Client, error) {
	if g.session.reaches(g) {
		return g.session.share(ctx, client.Options{Timeout: g.timeout, Level: events.Level(g.level),
			Route: g.routeOf(), Unshared: g.apart})
	}
	return g.connect(ctx)
}

func (g *global) connect(ctx context.Context) (*client.Client, error) {
	c, err := g.loadForClient()
	if err != nil {
		return nil, err
	}
	o, err := g.clientOptions(c)
	if err != nil {
		return nil, err
	}
	if g.tcp != "" {
		return client.ConnectTCP(ctx, g.tcp, o)
	}
	if len(o.Servers) == 0 { // a cluster without a bus
		return connectAny(ctx, c, o)
	}
	reached, err := client.Connect(o)
	return reached, g.advise(err)
}

// anyPath is client, but goes over TCP too when the bus of the cluster file
// cannot be reached: the nodes may run without one.
func (g *global) anyPath(ctx context.Context) (*client.Client, error) {
	reached, err := g.client(ctx)
	if err == nil || g.tcp != "" || g.serversNamed() {
		return reached, err
	}
	c, loadErr := g.load()
	if loadErr != nil {
		return nil, loadErr
	}
	o, optionsErr := g.clientOptions(c)
	if optionsErr != nil {
		return nil, optionsErr
	}
	if reached, tcpErr := connectAny(ctx, c, o); tcpErr == nil {
		return reached, nil
	}
	return nil, err
}

// serversNamed reports whether somebody has said which NATS servers to use.
func (g *global) serversNamed() bool { return len(g.servers) > 0 || os.Getenv("NATS_URL") != "" }

// onCluster is what a command runs when all its work is done with a client.
func (g *global) onCluster(work func(cmd *cobra.Command, c *client.Client, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		c, err := g.client(cmd.Context())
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

// routeOf is whom requests are sent to: everybody hears those that a person types, so that each node can be seen to
// decide. What sends very many goes straight to one node each.
func (g *global) routeOf() client.Route {
	if g.route == client.RouteAuto && !g.many && g.tcp == "" {
		return client.RouteBroadcast
	}
	return g.route
}

// clientOptions say how to reach the cluster of a file, and who the user is there.
func (g *global) clientOptions(c *configs.Config) (client.Options, error) {
	servers := g.servers
	if url := os.Getenv("NATS_URL"); len(servers) == 0 && url != "" {
		servers = []string{url}
	}
	if len(servers) == 0 {
		servers = c.Servers()
	}
	o := client.Options{Servers: servers, Prefix: c.Prefix, Timeout: g.timeout,
		Level: events.Level(g.level), Route: g.routeOf(), Unshared: g.apart}
	if err := identify(c, &o); err != nil {
		return o, err
	}
	o.NATS = append(o.NATS, nats.Timeout(min(g.timeout, time.Second)))
	if c.File != configs.Default {
		o.Cluster = c.Name
		return o, nil
	}
	o.Met = func(cluster string) {
		if cluster != c.Name && g.met != nil {
			g.met(cluster)
		}
	}
	return o, nil
}

// version is what the binary was built from.
func version() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown"
	}
	v := cmp.Or(info.Main.Version, "(devel)")
	return v + " " + runtime.Version() + " " + runtime.GOOS + "/" + runtime.GOARCH
}
