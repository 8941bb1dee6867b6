package clustercmd

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/events"
	"dht/nodes/heal"
	"dht/nodes/placement"
	"dht/nodes/settings"
)

// Healing is the automatic removal of a node that stays down. It leaves a record, an [events.Removal], in the cluster's
// settings. The removal is shown until the record is acknowledged, and the node may rejoin by itself until the record
// is closed.

// Acknowledge returns the acknowledge command.
func Acknowledge(a *app.App) *cobra.Command {
	var noRejoin, refusals bool
	cmd := &cobra.Command{
		Use:        "acknowledge [NODE]",
		SuggestFor: []string{"ack", "heal"},
		Short:      "Clear the notice of a removed node or of refusals",
		Long:       acknowledgeHelp,
		Example:    acknowledgeExample,
		Args: func(cmd *cobra.Command, args []string) error {
			if refusals {
				return cobra.ExactArgs(0)(cmd, args)
			}
			return cobra.ExactArgs(1)(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := a.ClientWithFallback(cmd.Context())
			if err != nil {
				return err
			}
			defer c.Close()
			if refusals {
				return clearRefusals(cmd.Context(), a, c)
			}

			r, err := acknowledge(cmd.Context(), c, args[0], noRejoin)
			switch {
			case err != nil:
				return err
			case r.Closed:
				a.Notef("Acknowledged the removal of %s.", r.Node)
			default:
				a.Notef("Acknowledged the removal of %s. It rejoins if it returns; --no-rejoin prevents that.", r.Node)
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&noRejoin, "no-rejoin", false, "do not let the node rejoin by itself")
	cmd.Flags().BoolVar(&refusals, "refusals", false, "clear the counts of refused requests on all running nodes")
	cmd.MarkFlagsMutuallyExclusive("no-rejoin", "refusals")
	return cmd
}

// acknowledge marks the record of a node's removal as acknowledged, and returns the record. It also closes the record
// if noRejoin is set, or if the node has rejoined.
func acknowledge(ctx context.Context, c *client.Client, node string, noRejoin bool) (r events.Removal, err error) {
	m, err := c.Map(ctx)
	if err != nil {
		return r, err
	}

	err = app.ChangeSettings(ctx, c, func(s *settings.Store) error {
		list := heal.Removals(s)
		// A record is written before the map changes. Done reports whether the removal then took place.
		i := slices.IndexFunc(list, func(r events.Removal) bool { return r.Node == node && r.Done(m.Cluster()) })
		if i < 0 {
			return fmt.Errorf("%w: the cluster has not removed a node %q by itself", events.ErrRefused, node)
		}
		r = list[i]
		r.Acknowledged = true
		r.Closed = r.Closed || noRejoin || m.Index(node) >= 0
		return heal.SaveRemoval(s, r)
	})
	return r, err
}

// overruleHealing keeps a node that the operator has just removed from rejoining by itself. after is the map that the
// operator's change has produced.
//
// Healing may have been about to remove the same node. It writes its record, with the epoch of the next map, before it
// changes the map. If the operator's map takes that epoch first, the record looks as if healing had made the removal,
// which would let the node rejoin. So overruleHealing closes such a record.
func overruleHealing(ctx context.Context, c *client.Client, nodes []client.NodeStatus, after *placement.Map) error {
	for _, n := range nodes {
		for _, r := range n.Info.Healing.Removals {
			if r.Epoch == after.Epoch() && r.Done(after.Cluster()) {
				_, err := acknowledge(ctx, c, r.Node, true)
				return err
			}
		}
	}
	return nil
}
