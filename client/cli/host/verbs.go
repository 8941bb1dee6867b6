package host

import (
	"context"
	"fmt"

	"dht/events"
	"dht/events/quorum"
)

// verbHandler executes a verb, and returns the value of the answer.
type verbHandler = func(body []byte) ([]byte, error)

// verbRouter dispatches verbs to this node's handlers, or to other nodes. A verb is a named management request, such as
// a change of users. It travels in an [events.OpApply] request, which only admins and nodes may send; see
// [events.EncodeVerb].
type verbRouter struct {
	self     string
	handlers map[string]verbHandler
	request  func(ctx context.Context, node string, op events.Op, reqs []events.Request) ([]events.Answer, error)
}

// handle registers the handler of a verb. It must be called before the node serves.
func (v *verbRouter) handle(verb string, handler verbHandler) { v.handlers[verb] = handler }

// serve executes a verb on this node.
func (v *verbRouter) serve(verb string, body []byte) ([]byte, error) {
	handler := v.handlers[verb]
	if handler == nil {
		return nil, fmt.Errorf("%w: %s does not support %s", events.ErrBadRequest, v.self, verb)
	}
	return handler(body)
}

// send sends a verb to a node, possibly this one, and waits for the result.
func (v *verbRouter) send(ctx context.Context, node, verb string, body []byte) ([]byte, error) {
	if node == v.self {
		return v.serve(verb, body)
	}

	answers, err := v.request(ctx, node, events.OpApply, []events.Request{{Value: events.EncodeVerb(verb, body)}})
	switch {
	case err != nil:
		return nil, fmt.Errorf("send %s to %s: %w", verb, node, err)
	case answers[0].Code != "":
		return nil, quorum.Refusal(answers[0])
	}
	return answers[0].Value, nil
}
