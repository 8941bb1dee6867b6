package app

import (
	"context"
	"net"
	"slices"

	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/client/cli/doctor"
	"dht/configs"
	"dht/configs/remembered"
	"dht/events"
	"dht/events/util/chans"
)

// The members of a cluster and their addresses change, but the cluster file does not. Commands therefore save the
// members that they learn of beside that file, and dial those too; see package remembered.

// Dialable returns c with every address that a command should try. This machine's nodes come first, at a loopback
// address, which works without a network.
func Dialable(c *configs.Config) *configs.Config {
	// all has the current members as far as this machine knows them. A member that may be at several hosts is listed
	// once for each.
	all := remembered.Known(c).Candidates(c)

	// A node counts as this machine's if its data is here, or if it is the only one whose private key is here.
	withKey := slices.DeleteFunc(slices.Clone(c.Nodes), func(n configs.Node) bool { return !doctor.HasKey(c, n.Name) })
	for _, n := range c.Nodes {
		local := OverLoopback(n)
		sameAddresses := local.TCP == n.Reached().TCP && local.Bus == n.Reached().Bus
		// Skip a node that is no longer a member, and one whose loopback addresses would add nothing.
		if _, err := all.Node(n.Name); err != nil || sameAddresses {
			continue
		}
		hasOnlyKey := len(withKey) == 1 && withKey[0] == n
		if c.HasData(n) || hasOnlyKey {
			all.Nodes = slices.Insert(all.Nodes, 0, local)
		}
	}
	return all
}

// OverLoopback returns the addresses at which clients on its own machine reach n.
func OverLoopback(n configs.Node) configs.Node {
	local := configs.Node{Name: n.Name, TCP: n.TCP, Bus: n.Bus}
	for _, addr := range []*string{&local.TCP, &local.Bus} {
		if host, port, err := net.SplitHostPort(*addr); err == nil && (host == "" || net.ParseIP(host).IsUnspecified()) {
			*addr = net.JoinHostPort("127.0.0.1", port) // Go's wildcard listeners serve both IP versions
		}
	}
	return local
}

// followsMembers reports whether commands dial the members of c at the addresses that this machine has learned. They do
// if the cluster has TLS and users, runs its own NATS servers, and the user has named no server.
func (g *Flags) followsMembers(c *configs.Config) bool {
	return c.Secured() && len(c.NATS) == 0 && !g.serversGiven()
}

// rememberAddresses saves the members if infos show that this machine should dial them at other addresses. connectBus
// does not notice that a running node has moved, because a NATS server lists the addresses that it had at its start.
func rememberAddresses(c *configs.Config, infos []events.Info) {
	known := remembered.Known(c)
	current := known.Observe(infos)
	if !slices.Equal(current.Candidates(c).Nodes, known.Candidates(c).Nodes) {
		_ = current.Save(c) // the command works without it, and the next one tries again
	}
}

// connectBus connects to a NATS server. Such a server greets a client with the addresses of the others. If one of those
// is new to this machine, connectBus saves the current members, so that commands still find the cluster when the nodes
// in the cluster file are gone.
func (g *Flags) connectBus(ctx context.Context, c *configs.Config, o client.Options) (*client.Client, error) {
	if !g.followsMembers(c) {
		return client.ConnectContext(ctx, o)
	}

	// The NATS library calls the handler on another goroutine.
	hasNews := make(chan bool, 1)
	o.NATS = append(o.NATS, nats.ConnectHandler(func(conn *nats.Conn) {
		chans.TrySend(hasNews, len(conn.DiscoveredServers()) > 0)
	}))
	conn, err := client.ConnectContext(ctx, o)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, g.Timeout)
	defer cancel()
	select {
	case <-ctx.Done():
	case news := <-hasNews:
		if !news {
			break
		}
		if status, err := conn.Status(ctx); err == nil {
			_ = doctor.Members(c, status).Save(c) // the command works without it, and the next one tries again
		}
	}
	return conn, nil
}

// RememberRevocations saves the members if the nodes report a revoked key that this machine does not know of.
// connectBus would not, because it notices only new addresses.
func (g *Flags) RememberRevocations(status []client.NodeStatus) {
	c, err := g.loadClientConfig()
	if err != nil || c.TLS == "" {
		return
	}
	members := doctor.Members(c, status)
	// Superseded.Keys are the revoked keys.
	if len(members.Superseded.Keys) > len(remembered.Known(c).Superseded.Keys) {
		_ = members.Save(c) // the command works without it, and the next one tries again
	}
}
