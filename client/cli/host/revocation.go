package host

import (
	"context"
	"maps"
	"slices"
)

// loadRevocations denies the revoked keys in the settings. It reports whether one of them may have a connection. A key
// stays denied until the process exits, even if its setting is deleted.
func (n *Node) loadRevocations() (connected bool) {
	for _, id := range n.settings.RevokedKeys() {
		connected = n.certs.Revoke(id) || connected
	}
	return connected
}

// watchRevocations closes the connections of revoked keys. It also records the keys that peers have presented, so that
// dht revoke finds a machine's key without trusting that machine to report it.
func (n *Node) watchRevocations(ctx context.Context) {
	if n.certs == nil {
		return
	}
	for {
		changed := n.settings.Changed()
		if n.loadRevocations() {
			n.disconnectRevoked()
		}
		for id, name := range n.certs.Seen() {
			n.settings.AddKey(name, id, n.listens(name))
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-n.certs.NewKey():
		}
	}
}

func (n *Node) disconnectRevoked() {
	n.log.Info("closing the connections of a revoked key")
	if n.redis != nil {
		n.redis.Disconnect(n.certs.Revoked)
		n.pool.Disconnect(n.certs.Revoked)
	}
	if n.broker != nil {
		if err := n.broker.DisconnectServers(slices.Collect(maps.Keys(n.certs.Seen()))); err != nil {
			n.log.Warn("cannot close the route of a revoked key: restart this node", "err", err)
		}
	}
}
