package host

import (
	"context"
	"fmt"
	"time"

	"dht/configs"
	"dht/configs/certs"
	"dht/configs/setup"
	"dht/events"
	"dht/nodes/invite"
	"dht/nodes/settings"
)

// openRelay returns the handler of the Redis command DHT JOIN, or nil if the cluster is not secured and so cannot
// invite. A joining machine cannot contact dht invite directly, because dht invite listens on no port. So the machine
// sends its messages to a node with DHT JOIN, and dht invite polls that node for them; see docs/design/trust.md.
//
// Without a message, the handler returns the CA's certificate. A message that was made with the token of dht recover is
// answered by this node; see [recoverer]. Any other message is relayed to dht invite.
func (n *Node) openRelay() func(ctx context.Context, from string, message []byte) ([]byte, error) {
	if !n.config.Secured() {
		return nil
	}

	relay := &invite.Relay{Started: time.Now()}
	recovery := recoverer{n.config, n.certs, n.settings, func(node string) bool { return n.renewer.HasLeft(node) }}
	n.verbs.handle(invite.PollVerb, relay.Poll)
	n.verbs.handle(invite.ProbeVerb, invite.HandleProbe)

	return func(ctx context.Context, from string, message []byte) ([]byte, error) {
		if len(message) == 0 {
			return n.certs.CA(), nil
		}
		if reply := recovery.answer(message); reply != nil {
			return reply, nil
		}
		return relay.Forward(ctx, from, message)
	}
}

// recoverer signs the keys of the other nodes after dht recover has created a new CA on this machine. dht recover also
// leaves a token in a file here, with which those nodes authenticate their requests.
type recoverer struct {
	config   *configs.Config
	files    *certs.Files
	settings *settings.Store
	hasLeft  func(node string) bool
}

// answer returns the reply to a message that was made with this machine's recovery token, and otherwise nil.
func (r recoverer) answer(message []byte) []byte {
	// Without a readable file, the text is no valid token, and the message is left to dht invite.
	text, _ := configs.ReadText(setup.RecoveryFile(r.config))
	token, err := invite.ParseToken(string(text))
	if err != nil || !r.files.HasAuthorityKey() {
		return nil
	}
	return token.Answer(invite.Pending{Message: message}, r.grant).Message
}

// grant returns the CA's certificate and, if the request has a public key, a new certificate for that key. It signs
// only a key that the cluster already knows as a node's, so the certificate is useless to any other machine.
func (r recoverer) grant(request invite.Request) (g invite.Grant, err error) {
	g.CA = r.files.CA()
	if request.Key == nil {
		return g, nil
	}

	node := r.settings.KeyOwner(certs.PublicKeyID(request.Key))
	if node == "" {
		return g, fmt.Errorf("%w: this node's key is revoked or unknown: on the machine with the new CA, run dht invite NAME",
			events.ErrRefused)
	}
	if r.hasLeft(node) {
		return g, fmt.Errorf("%w: %s has left the cluster: to bring it back, run dht invite %[2]s on the machine "+
			"with the new CA", events.ErrRefused, node)
	}

	g.Certificate, err = setup.SignKnown(r.config, node, request.Key)
	return g, err
}
