package broker

import "github.com/nats-io/nats-server/v2/server"

// Dial sets whether a disconnected leaf dials its hubs. By default it does so several times a second, which drains a
// phone's battery if none is reachable.
func (b *Broker) Dial(on bool) error {
	if b.resting.Load() == !on {
		return nil
	}
	err := b.change(func(o *server.Options) {
		for _, hub := range o.LeafNode.Remotes {
			hub.Disabled = !on
		}
	})
	if err == nil {
		b.resting.Store(!on)
	}
	return err
}

// Rejoin makes a leaf drop its hub connection and redial. Use it when the network path has failed silently.
func (b *Broker) Rejoin() {
	leaves, err := b.server.Leafz(nil)
	if err != nil {
		return
	}
	for _, hub := range leaves.Leafs {
		_ = b.server.DisconnectClientByID(hub.ID) // it may have closed already
	}
}

// SentToHub returns the bytes of messages that a leaf has sent or queued on its current connection to a hub.
func (b *Broker) SentToHub() (bytes int64) {
	if leaves, err := b.server.Leafz(nil); err == nil { // only for invalid options
		for _, hub := range leaves.Leafs {
			bytes += hub.OutBytes
		}
	}
	return bytes
}
