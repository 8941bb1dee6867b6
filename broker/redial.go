package broker

import (
	"net/url"
	"slices"
	"strconv"

	"github.com/nats-io/nats-server/v2/server"
)

// Redial dials some of [Options.Routes] at once, instead of when the server's own next attempt is due. The caller must
// have checked that their servers are not joined.
func (b *Broker) Redial(routes ...string) error {
	// The server dials a route when its URL is new, and stops retrying one whose URL is gone.
	attempt := strconv.FormatInt(b.redials.Add(1), 10)
	return b.change(func(o *server.Options) {
		o.Routes = slices.Clone(o.Routes)
		for i, u := range o.Routes {
			if slices.Contains(routes, u.Host) {
				o.Routes[i] = &url.URL{Scheme: u.Scheme, Host: u.Host, Fragment: attempt}
			}
		}
	})
}
