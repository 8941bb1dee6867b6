package mesh

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"

	"dht/events"
	"dht/events/util/sleep"
	"dht/nodes/replica"
)

// routeFollower gives a NATS server the route addresses of peers that have moved or joined since it started. A route is
// a connection between two such servers. The server itself redials only the addresses that it has dialed before.
type routeFollower struct {
	self   string
	broker interface {
		Joined() []string
		Redial(routes ...string) error
		Forget(routes ...string) error
		ProbeRoutes()
	}
	// Both maps hold route addresses by node, the most likely address first. dialed has those that the server dials.
	// seen has those that the last call of step was given.
	dialed, seen map[string][]string
}

// run applies the changes of addresses at each heartbeat, until ctx is done.
func (f *routeFollower) run(ctx context.Context, addresses Addresses, node *replica.Node, log *slog.Logger) {
	f.seen = maps.Clone(f.dialed)
	dns := newDNSFallback()

	for sleep.For(ctx, node.UntilHeartbeat()) == nil {
		routes := addresses.Routes()
		// While DNS fails, add the last known IP addresses of host names. Recent heartbeats from a peer show that it is
		// connected and need not be dialed, so its names are not looked up again.
		silent := node.Members().WithoutHeartbeat(node.Clock.Now().Add(-2 * events.BeatEvery))
		for name, addrs := range routes {
			connected := !slices.Contains(silent, name)
			routes[name] = append(addrs, dns.staleAddrs(addrs, connected)...)
		}

		if err := f.step(routes); err != nil {
			log.Warn("cannot dial the new address of a peer", "err", err)
		}
	}
}

// step dials the peers whose routes have changed. It leaves a peer alone while it is connected.
func (f *routeFollower) step(routes map[string][]string) error {
	var due, stale []string // the addresses to dial, and those to stop dialing
	var joined map[string]bool
	for name, addrs := range routes {
		// If the peer has moved, probe the existing routes. A server rejects a new route while it has a dead one to the
		// same peer.
		if old := f.seen[name]; old != nil && old[0] != addrs[0] {
			f.broker.ProbeRoutes()
		}

		if name == f.self || slices.Equal(addrs, f.dialed[name]) {
			continue
		}
		if joined == nil {
			joined = PeersOf(f.broker.Joined())
		}
		if joined[name] {
			continue
		}

		// Dial the most likely address, and those that are new.
		for i, addr := range addrs {
			if i == 0 || !slices.Contains(f.dialed[name], addr) {
				due = append(due, addr)
			}
		}
		stale = append(stale, f.dialed[name]...)
		f.dialed[name] = addrs
	}

	f.seen = routes
	if len(due) == 0 {
		return nil
	}

	inUse := slices.Concat(slices.Collect(maps.Values(routes))...) // DHCP may have given the address to another peer
	stale = slices.DeleteFunc(stale, func(addr string) bool { return slices.Contains(inUse, addr) })
	return errors.Join(f.broker.Forget(stale...), f.broker.Redial(due...))
}
