package broker

import (
	"errors"

	"github.com/nats-io/nats-server/v2/server"
)

// DisconnectServers closes the routes whose certificate has none of the keys in keep. A key is the SHA-256 hash of a
// SubjectPublicKeyInfo, in hexadecimal. It also closes all leaf connections, whose certificates the server does not
// reveal. Leaves redial at once, and [Options.Nodes] decides which may connect again.
func (b *Broker) DisconnectServers(keep []string) error {
	b.Rejoin()
	if b.RouteAddr() == nil {
		return nil
	}
	// The server has no call that closes a route, but it checks them all when the pinned keys change.
	pinned := server.PinnedCertSet{}
	for _, key := range keep {
		pinned[key] = struct{}{}
	}
	pin := func(set server.PinnedCertSet) error {
		return b.change(func(o *server.Options) { o.Cluster.TLSPinnedCerts = set })
	}
	return errors.Join(pin(pinned), pin(nil))
}
