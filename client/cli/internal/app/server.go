package app

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/client/internal/transport"
	"dht/configs"
	"dht/events"
)

// A server that the user names may belong to another cluster than the default cluster file, above all if NATS_URL was
// set for another program. Most commands then use only the server; see [Dial]. This file serves those that need the
// cluster file too, and must not mix the two clusters.

// urlVariable names NATS servers, as --server does.
const urlVariable = "NATS_URL"

// namedServers returns the NATS servers that the user has named, if any.
func (g *Flags) namedServers() []string {
	if url := os.Getenv(urlVariable); len(g.servers) == 0 && url != "" && !g.ignoresURL {
		return []string{url}
	}
	return g.servers
}

// UsesURLVariable reports whether NATS_URL chooses the server.
func (g *Flags) UsesURLVariable() bool { return g.TCP == "" && len(g.servers) == 0 && g.serversGiven() }

// HasURLLogin reports whether the login is in the URL of a server that the user has named.
func (g *Flags) HasURLLogin() bool {
	user, _ := transport.URLLogin(g.namedServers())
	return user != "" && g.TCP == ""
}

// IgnoreServer makes later connections use the addresses in the cluster file, whichever server the user has named.
func (g *Flags) IgnoreServer() {
	g.servers = nil
	g.TCP = ""
	g.ignoresURL = true
}

// LoadOwnConfig is like [Flags.LoadConfig], for a command that uses both the file and the running nodes. It fails if
// the user has named only a server, unless that belongs to the file's cluster.
func (g *Flags) LoadOwnConfig(ctx context.Context) (*configs.Config, error) {
	c, err := g.LoadConfig()
	if err != nil || !g.NamesOnlyServer() {
		return c, err
	}

	g.ConfirmListedServer(c)
	if err := g.CheckServer(ctx, c); err != nil {
		return nil, WithAdvice(err, g.ServerAdvice())
	}
	return c, nil
}

// ServerAdvice says how to make the named server and the cluster file agree.
func (g *Flags) ServerAdvice() string {
	return "run the command without " + g.serverSource() + ", or pass the cluster file of that server with -c"
}

// serverSource returns the flag or variable that has named the server.
func (g *Flags) serverSource() string {
	switch {
	case g.TCP != "":
		return "--tcp"
	case g.UsesURLVariable():
		return urlVariable
	}
	return "--server"
}

// ConfirmListedServer makes the cluster file count as given if it lists the named server. No later connection then
// falls back to the example.
func (g *Flags) ConfirmListedServer(c *configs.Config) {
	if !g.IsExample() && g.namesListedServer(c) {
		g.foundFile = ""
	}
}

// CheckServer returns an error if the named server does not seem to belong to the cluster of c: another cluster
// responds there, or no node does and c cannot account for that. The example stands for any cluster.
//
// It does not report other failures, such as a refused login. They say nothing about the server's cluster, and the
// caller's own connection meets them again.
func (g *Flags) CheckServer(ctx context.Context, c *configs.Config) error {
	if g.IsExample() {
		return nil
	}

	mayBeStopped, err := g.requestMap(ctx, c)
	isOtherCluster := errors.Is(err, events.ErrWrongCluster)
	isStoppedMember := mayBeStopped && g.namesListedServer(c)
	isUnknown := errors.Is(err, events.ErrUnreachable) && !isStoppedMember
	if isOtherCluster || isUnknown {
		return fmt.Errorf("the server of %s does not seem to belong to the cluster %s of %s: %w", g.serverSource(),
			c.Name, c.File, WithoutAdvice(err))
	}
	return nil
}

// requestMap asks the named server for the map of the cluster of c. mayBeStopped reports whether a stopped node could
// be the cause of err, which is not so if a server has responded and the handshake has failed.
func (g *Flags) requestMap(ctx context.Context, c *configs.Config) (mayBeStopped bool, err error) {
	o, err := g.ClientOptions(c)
	if err != nil {
		return false, err
	}
	conn, err := g.connect(ctx, c, o)
	if err != nil {
		return errors.Is(err, nats.ErrNoServers) || !failedHandshake(err), err
	}
	defer conn.Close()

	_, err = conn.Map(ctx)
	return true, err
}

// namesListedServer reports whether c lists every address that the user has named.
func (g *Flags) namesListedServer(c *configs.Config) bool {
	c = Dialable(c)
	if g.TCP != "" {
		return slices.ContainsFunc(c.Nodes, func(n configs.Node) bool { return n.Reached().TCP == g.TCP })
	}

	named := strings.Split(client.Addresses(strings.Join(g.namedServers(), ",")), ",")
	listed := strings.Split(client.Addresses(strings.Join(c.Servers(), ",")), ",")
	return !slices.ContainsFunc(named, func(url string) bool { return !slices.Contains(listed, url) })
}

// isDefaultCluster reports whether the default cluster file has the given name, or is unreadable.
func (g *Flags) isDefaultCluster(name string) bool {
	c, err := g.LoadConfig()
	return err != nil || c.Name == name
}

// explainServer adds to the text of err that NATS_URL has chosen the server, if that may be the cause.
func (g *Flags) explainServer(err error, text string) string {
	isOfServer := errors.Is(err, events.ErrUnreachable) || errors.Is(err, events.ErrWrongCluster) ||
		errors.Is(err, events.ErrPermission)
	if !isOfServer || g.hasDialedURL == nil || !g.hasDialedURL.Load() || strings.Contains(text, urlVariable) {
		return text
	}
	return text + " (" + urlVariable + " has chosen the server)"
}
