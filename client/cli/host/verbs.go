package host

import (
	"context"
	"fmt"

	"dht/events"
	"dht/events/quorum"
)

// verbHandler executes a management verb, and returns the value of the answer. See [events.EncodeVerb].
type verbHandler = func(body []byte) ([]byte, error)

// handleVerb registers the handler of a verb. It must be called before the node serves.
func (n *Node) handleVerb(verb string, handler verbHandler) { n.verbs[verb] = handler }

func (n *Node) serveVerb(verb string, body []byte) ([]byte, error) {
	handler := n.verbs[verb]
	if handler == nil {
		return nil, fmt.Errorf("%w: %s does not support %s", events.ErrBadRequest, n.self.Name, verb)
	}
	return handler(body)
}

// sendVerb sends a verb to a node, possibly this one, and waits for the result.
func (n *Node) sendVerb(ctx context.Context, node, verb string, body []byte) ([]byte, error) {
	if node == n.self.Name {
		return n.serveVerb(verb, body)
	}
	answers, err := n.request(ctx, node, events.OpApply, []events.Request{{Value: events.EncodeVerb(verb, body)}})
	switch {
	case err != nil:
		return nil, fmt.Errorf("send %s to %s: %w", verb, node, err)
	case answers[0].Code != "":
		return nil, quorum.Refusal(answers[0])
	}
	return answers[0].Value, nil
}
