package broker

import "github.com/nats-io/nats-server/v2/server"

// Dial says whether a leaf that has no hub is to look for one. By default it does so several times a
// second: where there is none that costs a phone its battery.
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

// Rejoin has a leaf give up its hub, and dial one anew: the way there is lost, though nobody has said so.
func (b *Broker) Rejoin() {
	leaves, err := b.server.Leafz(nil)
	if err != nil {
		return
	}
	for _, hub := range leaves.Leafs {
		_ = b.server.DisconnectClientByID(hub.ID) // else it has gone by itself
	}
}

// SentToHub returns the bytes of messages that a leaf has sent or queued on its current connection to a hub.
func (b *Broker) SentToHub() (bytes int64) {
	if leaves, err := b.server.Leafz(nil); err == nil { // only options can be wrong
		for _, hub := range leaves.Leafs {
			bytes += hub.OutBytes
		}
	}
	return bytes
}
