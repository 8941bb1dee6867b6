package broker

import (
	"math"
	"net/url"
	"slices"
	"strconv"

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

	set := func(hub *server.RemoteLeafOpts) { hub.Disabled = !on }
	err := b.changeHubs(set)

	// The server refuses to enable an entry that it takes to be connecting. That can last for ever, if the entry was
	// disabled while a connection ended. A new entry helps, but only as a last resort: it forgets which hub was to be
	// tried next, and while an old one is stuck, each replacement leaves a goroutine that polls it.
	if err != nil && on {
		err = b.changeHubs(func(hub *server.RemoteLeafOpts) { hub.URLs = b.withNewFragment(hub.URLs) })
		if err == nil {
			err = b.changeHubs(set)
		}
	}

	if err == nil {
		b.dialPaused.Store(!on)
	}
	return err
}

// changeHubs applies set to the server's entry for the hubs, if it is a leaf.
func (b *Broker) changeHubs(set func(*server.RemoteLeafOpts)) error {
	return b.change(func(o *server.Options) {
		for _, hub := range o.LeafNode.Remotes {
			set(hub)
		}
	})
}

// withNewFragment returns copies of urls that lead to the same hubs, but have never been used. The server identifies
// an entry by its URLs, so it creates a new one for them.
func (b *Broker) withNewFragment(urls []*url.URL) (list []*url.URL) {
	attempt := strconv.FormatInt(b.redials.Add(1), 10)
	for _, u := range urls {
		list = append(list, &url.URL{Scheme: u.Scheme, Host: u.Host, Fragment: attempt})
	}
	return list
}

// SetHubs replaces [Options.Hubs] of a leaf. The leaf drops its connection, and dials the hubs in their order. An empty
// list changes nothing.
func (b *Broker) SetHubs(hubs []string) error {
	if len(hubs) == 0 {
		return nil
	}

	isSameHub := func(a, b *url.URL) bool { return a.Scheme == b.Scheme && a.Host == b.Host }
	err := b.changeHubs(func(hub *server.RemoteLeafOpts) {
		urls := Options{Hubs: hubs, Nodes: hub.TLSConfig}.hubs()
		if !slices.EqualFunc(urls, hub.URLs, isSameHub) {
			// The server refuses the URLs of an earlier entry that it still takes to be connecting.
			hub.URLs = b.withNewFragment(urls)
			hub.NoRandomize = true
		}
		hub.Disabled = true // drops the connection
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
