package broker

import (
	"net/url"
	"slices"
	"strconv"

	"github.com/nats-io/nats-server/v2/server"
)

// Redial dials routes at once, instead of when the server's own next attempt is due. It adds those that are not among
// [Options.Routes]. The caller must have checked that the servers at those addresses are not connected already.
func (b *Broker) Redial(routes ...string) error {
	// The server dials a route when its URL is new, and stops retrying one whose URL is gone. So replace each URL by
	// one that differs only in its fragment.
	attempt := strconv.FormatInt(b.redials.Add(1), 10)
	return b.change(func(o *server.Options) {
		o.Routes = withoutHosts(o.Routes, routes)
		for _, route := range routes {
			o.Routes = append(o.Routes, &url.URL{Scheme: "nats-route", Host: route, Fragment: attempt})
		}
	})
}

// Forget stops dialing routes, and closes those that are connected.
func (b *Broker) Forget(routes ...string) error {
	if len(routes) == 0 {
		return nil
	}
	return b.change(func(o *server.Options) { o.Routes = withoutHosts(o.Routes, routes) })
}

// withoutHosts returns a copy of urls without those whose host:port is in hosts.
func withoutHosts(urls []*url.URL, hosts []string) []*url.URL {
	return slices.DeleteFunc(slices.Clone(urls), func(u *url.URL) bool { return slices.Contains(hosts, u.Host) })
}

// Advertise replaces [Options.Advertise] for clients and routes. The server cannot change it for leaves.
func (b *Broker) Advertise(host string) error {
	return b.change(func(o *server.Options) {
		moved := Options{Advertise: host}
		o.ClientAdvertise = moved.advertised(o.Host, o.Port)
		o.Cluster.Advertise = moved.advertised(o.Cluster.Host, o.Cluster.Port)
	})
}

// ProbeRoutes closes the routes that do not answer their next ping, even if [Options.Alive] vouches for the server.
// Call it when an address has changed: a server rejects a new route while it has a dead one to the same peer. The
// effect lasts for two ping intervals, counted in polls of the routes and rounded up.
func (b *Broker) ProbeRoutes() { b.probePolls.Store(int32(2*routePing/routeCheckEvery) + 1) }
