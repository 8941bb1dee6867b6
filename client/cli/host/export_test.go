package host

import (
	"context"
	"slices"
	"time"
)

// PollingEvery returns o with another interval between checks of the certificate and the users file.
func PollingEvery(d time.Duration, o Options) Options {
	o.pollEvery = d
	return o
}

// WaitingFor returns o with another timeout for requests to other nodes.
func WaitingFor(d time.Duration, o Options) Options {
	o.peerTimeout = d
	return o
}

// DelayVerb makes an idle node answer a verb only once release is closed.
func DelayVerb(n *Node, verb string, release <-chan struct{}) {
	handler := n.verbs.handlers[verb]
	n.verbs.handle(verb, func(body []byte) ([]byte, error) {
		<-release
		return handler(body)
	})
}

// SendVerb sends a verb without a body from n to a peer.
func SendVerb(ctx context.Context, n *Node, peer, verb string) error {
	_, err := n.verbs.send(ctx, peer, verb, nil)
	return err
}

// KnownAbsent reports whether n lets its bus server start without waiting for a peer.
func KnownAbsent(n *Node, peer string) bool {
	return !n.bus.Connecting() && n.bus.Absent != nil && n.bus.Absent(peer)
}

// BeforeStoreCloses makes [Node.Close] call f between closing the bus and closing the store.
func BeforeStoreCloses(n *Node, f func()) {
	i := slices.IndexFunc(n.life.parts, func(p part) bool { return p.name == "store" })
	n.life.parts = slices.Insert(n.life.parts, i+1, part{"test", func() error { f(); return nil }})
}
