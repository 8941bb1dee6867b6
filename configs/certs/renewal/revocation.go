package renewal

import (
	"context"

	"dht/configs/certs"
	"dht/nodes/settings"
)

// Revoker enforces the revocations in a node's settings. All fields are required.
type Revoker struct {
	Files      *certs.Files
	Settings   *settings.Store
	Listens    func(node string) bool // reports whether a node is known not to be a leaf
	Disconnect func()                 // closes the connections of revoked keys
}

// Load denies the public keys that the settings list as revoked. It reports whether one of them may have a connection.
// A key stays denied until the process exits, even if its setting is deleted.
func (r *Revoker) Load() (connected bool) {
	for _, id := range r.Settings.RevokedKeys() {
		connected = r.Files.Revoke(id) || connected
	}
	return connected
}

// Run closes the connections of revoked keys. It also records the keys that peers have presented, so that
// dht revoke finds a machine's key without trusting that machine to report it.
func (r *Revoker) Run(ctx context.Context) {
	for {
		// Take the channel first, so that a change during this pass is not missed.
		changed := r.Settings.Changed()
		if r.Load() {
			r.Disconnect()
		}

		// Every node sees the key of a node that listens, so only the entry for a leaf's key is sent to the others.
		for id, name := range r.Files.Seen() {
			r.Settings.AddKey(name, id, r.Listens(name))
		}

		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-r.Files.NewKey():
		}
	}
}
