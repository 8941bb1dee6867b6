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

// Flags holds the flags that every command takes. Flags win over the
// environment, the environment over the cluster file.
type Flags struct {
	ConfigFile    string // FILE; empty is the example
	foundFile     string // the cluster file that config is where nobody has named one
	servers       []string
	TCP           string
	JSON          bool
	Quiet         bool
	Timeout       time.Duration
	level         string
	DNS           string
	Bulk          bool                 // the command asks for very many keys
	Route         client.Route         // for dht bench, as is what follows
	Unshared      bool                 // callers share no messages
	Session       *Session             // of a shell, whose lines share one connection
	OnClusterName func(cluster string) // gets the name of the cluster, where nobody has named one
}

// DefaultFlags are the flags when none is given.
func DefaultFlags() Flags {
	g := Flags{ConfigFile: os.Getenv("DHT_CONFIG"), DNS: os.Getenv(DNSVariable), Timeout: client.DefaultTimeout}
	g.findConfig()
	return g
}

// Register makes what g holds the default of each flag.
func (g *Flags) Register(f *pflag.FlagSet) {
	f.VarP(configFlag{g}, "config", "c",
		"cluster `FILE`; without one that of this user or machine, else three nodes here, which is -c example (DHT_CONFIG)")
	f.VarP(&serverList{list: &g.servers}, "server", "s", "NATS `URL` to connect to; may be repeated (NATS_URL)")
	f.StringVar(&g.TCP, "tcp", g.TCP, "talk to the node at `ADDR` over TCP instead of the bus")
	f.BoolVar(&g.JSON, "json", g.JSON, "print JSON; errors too")
	f.BoolVarP(&g.Quiet, "quiet", "q", g.Quiet, "print data and errors only")
	f.DurationVar(&g.Timeout, "timeout", g.Timeout, "how long a request may take")
	f.StringVar(&g.DNS, "dns", g.DNS,
		"ask the DNS server at `ADDR` for names, where the system does not say which ("+DNSVariable+")")
	f.StringVar(&g.level, "level", g.level,
		"`LEVEL` at which a key's owners must agree: one, quorum (more than half, the default) or all")
}

// configFlag is -c. A file that it names counts as chosen, even if it is the one that would be found anyway.
type configFlag struct{ g *Flags }

func (f configFlag) Set(file string) error { f.g.SetConfig(file); return nil }
func (f configFlag) String() string        { return f.g.ConfigFile }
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

// Check refuses flags that make no sense.
func (g *Flags) Check() error {
	if g.Timeout <= 0 {
		return fmt.Errorf("%w--timeout %v: a request takes some time", ErrUsage, g.Timeout)
	}
	if _, err := events.ParseLevel(g.level); g.level != "" && err != nil {
		return fmt.Errorf("%w--level %s: it is one, quorum or all", ErrUsage, g.level)
	}
	if _, err := dnsServer(g.DNS); g.DNS != "" && err != nil {
		return fmt.Errorf("%w--dns %s: %w", ErrUsage, g.DNS, err)
	}
	if g.Session != nil && g.DNS != g.Session.DNS {
		return fmt.Errorf("%w--dns is for all lines: dht shell --dns %s", ErrUsage, g.DNS)
	}
	if err := configs.CheckAddress(g.TCP); g.TCP != "" && err != nil {
		return fmt.Errorf("%w--tcp %s %w", ErrUsage, client.Addresses(g.TCP), err) // a URL with a password, for one
	}
	return nil
}

// RequireBus refuses --tcp where a command needs the bus.
func (g *Flags) RequireBus(cmd *cobra.Command) error {
	if g.TCP != "" {
		return fmt.Errorf("%w%s works on the bus only, not with --tcp", ErrUsage, cmd.Name())
	}
	return nil
}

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

// BuildVersion is what the binary was built from.
func BuildVersion() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown"
	}
	v := cmp.Or(info.Main.Version, "(devel)")
	return v + " " + runtime.Version() + " " + runtime.GOOS + "/" + runtime.GOARCH
}
