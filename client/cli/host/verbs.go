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

// request sends reqs to a node, possibly this one, and waits for the answers.
func (n *Node) request(ctx context.Context, node string, op events.Op, reqs []events.Request) ([]events.Answer, error) {
	type outcome struct {
		answers []events.Answer
		err     error
	}

	// The buffer lets a late answer be delivered after ctx is done.
	done := make(chan outcome, 1)
	if node == n.self.Name {
		n.proposer.DoUnbounded(op, reqs, nil, func(answers []events.Answer) { done <- outcome{answers, nil} })
	} else if err := n.meeting.awaitPath(ctx, node, n.peer(node)); err != nil {
		return nil, err
	} else {
		n.peer(node).Send(op, reqs, func(answers []events.Answer, err error) { done <- outcome{answers, err} })
	}

	select {
	case o := <-done:
		return o.answers, o.err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}
