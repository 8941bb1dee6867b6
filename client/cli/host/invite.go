package host

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"dht/nodes/invite"
)

// openRelay returns the handler of DHT JOIN, or nil if the cluster cannot invite. Without a message the handler returns
// the CA's certificate. With one, it relays the message to dht invite.
func (n *Node) openRelay() func(ctx context.Context, from string, message []byte) ([]byte, error) {
	if !n.config.Secured() {
		return nil
	}
	relay := new(invite.Relay)
	n.verbs.handle(invite.PollVerb, relay.Poll)
	n.verbs.handle(invite.ProbeVerb, invite.HandleProbe)
	return func(ctx context.Context, from string, message []byte) ([]byte, error) {
		if len(message) > 0 {
			return relay.Forward(ctx, from, message)
		}
		ca, err := os.ReadFile(filepath.Join(n.config.TLSFolder(), "ca.pem"))
		if err != nil {
			n.log.Warn("cannot send the CA's certificate to a joining machine", "err", err)
			return nil, errors.New("the node cannot read its CA's certificate") // the client must not learn the path
		}
		return invite.OnlyCertificates(ca), nil
	}
}
