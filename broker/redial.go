package broker

import (
	"net/url"
	"slices"
	"strconv"

	"github.com/nats-io/nats-server/v2/server"
)

// Redial dials routes at once, instead of when the server's own next attempt is due. It adds those that are not among
// [Options.Routes]. The caller must have checked that their servers are not joined.
func (b *Broker) Redial(routes ...string) error {
	// The server dials a route when its URL is new, and stops retrying one whose URL is gone.
	attempt := strconv.FormatInt(b.redials.Add(1), 10)
	return b.change(func(o *server.Options) {
		isDue := func(u *url.URL) bool { return slices.Contains(routes, u.Host) }
		o.Routes = slices.DeleteFunc(slices.Clone(o.Routes), isDue)
		for _, route := range routes {
			o.Routes = append(o.Routes, &url.URL{Scheme: "nats-route", Host: route, Fragment: attempt})
		}
	})
}
