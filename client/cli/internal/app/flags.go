package app

import (
	"fmt"
	"os"
	"strings"
	"time"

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
