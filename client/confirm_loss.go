package client

import (
	"context"
	"fmt"

	"dht/events"
	"dht/events/quorum"
)

// ConfirmLoss tells a node whose data is missing that the data is lost for good, so that the node serves again from
// its empty store. It returns [events.ErrRefused] if the node's data is not missing.
func (c *Client) ConfirmLoss(ctx context.Context, node string) error {
	m, err := c.Map(ctx)
	if err != nil {
		return err
	}
	if m.Index(node) < 0 {
		return fmt.Errorf("%w: the cluster has no node %q", events.ErrConfig, node)
	}
	ctx, cancel := context.WithTimeout(ctx, applyWithin)
	defer cancel()
	request := events.AppendRequests(nil, events.Request{Value: []byte(events.ConfirmLoss)})
	switch answer, answered, err := c.applyAt(ctx, node, request); {
	case err != nil:
		return err
	case !answered:
		return fmt.Errorf("%w from %s: start it, then try again", events.ErrUnreachable, node)
	case answer.Code != "":
		return quorum.Refusal(answer)
	}
	return nil
}
