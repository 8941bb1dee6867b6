package broker

import (
	"math"
	"reflect"

	"github.com/nats-io/nats-server/v2/server"
)

// A leaf is a server that only dials out, and its hubs are the servers that it may connect to. This file controls a
// leaf's connection to its hub.

// Dial sets whether a disconnected leaf dials its hubs. By default it dials several times a second, which drains a
// phone's battery if no hub is reachable.
func (b *Broker) Dial(on bool) error {
	if b.dialPaused.Load() == !on {
		return nil
	}

	err := b.change(func(o *server.Options) {
		for _, hub := range o.LeafNode.Remotes {
			hub.Disabled = !on
		}
	})

	if err == nil {
		b.dialPaused.Store(!on)
	}
	return err
}

// SetHubs replaces [Options.Hubs] of a leaf. The leaf drops its connection, and dials the hubs in their order. An empty
// list changes nothing.
func (b *Broker) SetHubs(hubs []string) error {
	if len(hubs) == 0 {
		return nil
	}

	err := b.change(func(o *server.Options) {
		for _, hub := range o.LeafNode.Remotes {
			if urls := (Options{Hubs: hubs, Nodes: hub.TLSConfig}).hubs(); !reflect.DeepEqual(urls, hub.URLs) {
				hub.URLs = urls
				hub.NoRandomize = true
			}
			hub.Disabled = true // drops the connection
		}
	})
	if err != nil {
		return err
	}

	// The change above has turned dialing off, which drops the connection. Record that, so that Dial turns it on again.
	b.dialPaused.Store(true)
	return b.Dial(true)
}

// Rejoin makes a leaf drop its hub connection and redial. Use it when the network path has failed silently.
func (b *Broker) Rejoin() { _ = b.disconnectLeaves(math.MaxUint64) } // fails only for invalid options

// disconnectLeaves closes each connection between a leaf and a hub if the connection's ID is below before. It works on
// a leaf and on a hub.
func (b *Broker) disconnectLeaves(before uint64) error {
	leaves, err := b.server.Leafz(nil)
	if err != nil {
		return err
	}
	for _, leaf := range leaves.Leafs {
		if leaf.ID < before {
			_ = b.server.DisconnectClientByID(leaf.ID) // it may have closed already
		}
	}
	return nil
}

// SentToHub returns the bytes of messages that a leaf has sent or queued on its current connection to a hub.
func (b *Broker) SentToHub() (bytes int64) {
	if leaves, err := b.server.Leafz(nil); err == nil { // fails only for invalid options
		for _, hub := range leaves.Leafs {
			bytes += hub.OutBytes
		}
	}
	return bytes
}
