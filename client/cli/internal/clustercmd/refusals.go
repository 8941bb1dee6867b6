package clustercmd

import (
	"context"
	"errors"
	"fmt"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/nodes/refusal"
)

// clearRefusals implements dht acknowledge --refusals. It resets each node's counts of the Redis requests that the node
// has refused, which dht doctor lists.
func clearRefusals(ctx context.Context, a *app.App, c *client.Client) error {
	nodes, err := c.Status(ctx)
	if err != nil {
		return err
	}

	cleared := 0
	var failures []error
	for _, n := range nodes {
		if !n.Up || len(n.Info.Refusals) == 0 {
			continue
		}
		if _, err := c.Manage(ctx, n.Name, refusal.ClearVerb, nil); err != nil {
			failures = append(failures, fmt.Errorf("clear the refusals of %s: %w", n.Name, err))
		}
		cleared++
	}

	if len(failures) == 0 {
		a.Notef("Cleared the refusals of %s. dht doctor shows any new ones.", app.Plural(cleared, "node"))
	}
	return errors.Join(failures...)
}
