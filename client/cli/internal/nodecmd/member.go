package nodecmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"dht/client"
	"dht/client/cli/host"
	"dht/client/cli/internal/app"
	"dht/configs"
	"dht/configs/setup"
	"dht/events"
	"dht/events/membership"
)

// These are the steps that dht join and dht node --join share.

const (
	joinRetryInterval = time.Second           // after a failed request to join
	joinPollInterval  = 20 * time.Millisecond // while the node is about to adopt the new map
)

// becomeMember adds the node to the cluster map. requested is false if it was a member already. If ctx is done first,
// the result is no error. timeout is for each request.
func becomeMember(ctx context.Context, node *host.Node, opts host.Options, timeout time.Duration) (
	requested bool, _ error) {
	own, err := node.Connect(ctx) // only nodes and admins may change the map
	if err != nil {
		return false, err
	}
	defer own.Close()
	c := own.Share(client.Options{Timeout: timeout})
	defer c.Close()
	return awaitMembership(ctx, c, node, opts)
}

// reportedAddresses returns the addresses of the other nodes that answer. The others keep those in the cluster file,
// which is also authoritative for this node.
func reportedAddresses(ctx context.Context, node *host.Node, timeout time.Duration) map[string]events.Addresses {
	own, err := node.Connect(ctx)
	if err != nil {
		return nil
	}
	defer own.Close()
	c := own.Share(client.Options{Timeout: timeout})
	defer c.Close()

	nodes, _ := c.Status(ctx)
	at := app.NodeAddresses(nodes)
	delete(at, node.Info().Node)
	return at
}

// withOwnNode returns the cluster file of a first join with the node itself. That file was built from the other nodes'
// reports, and lacks this node's addresses.
func withOwnNode(opts host.Options) *configs.Config {
	file := *opts.Config
	file.Nodes = append([]configs.Node{opts.Node}, file.Nodes...)
	return &file
}

func logJoined(opts host.Options) {
	opts.Logger.Info(joinedMessage(opts.Config.Name, opts.Node), "rule", opts.Node.Rule, "cluster file", opts.Config.File)
}

func joinedMessage(cluster string, n configs.Node) string {
	if n.Rule == "nothing" {
		return fmt.Sprintf("%s has joined %s. It stores no keys.", n.Name, cluster)
	}
	return fmt.Sprintf("%s has joined %s. Its share of the keys is moving to it.", n.Name, cluster)
}

// awaitMembership requests membership until the node has adopted a map that includes it, or ctx is done. requested is
// false if the node was a member already. It retries because other nodes may be joining at the same time, too few may
// be up, or an earlier node of this name may still be leaving.
func awaitMembership(ctx context.Context, c *client.Client, node *host.Node, opts host.Options) (
	requested bool, err error) {
	n := opts.Node
	// logged is the error that was logged last, so that the same error is not logged twice in a row.
	for logged := ""; !membership.Has(node.Info().Cluster, n.Name); requested = true {
		pause := joinPollInterval
		if err := requestUntilMember(ctx, c, node, n); errors.Is(err, events.ErrConfig) {
			return requested, err
		} else if err != nil && ctx.Err() == nil {
			if err.Error() != logged {
				opts.Logger.Warn("could not join the cluster yet; retrying", "err", err)
			}
			logged = err.Error()
			pause = joinRetryInterval
		}

		select {
		case <-time.After(pause):
		case err := <-node.Failed():
			return requested, err
		case <-ctx.Done():
			return requested, nil
		}
	}
	return requested, nil
}

// requestUntilMember is like [requestMembership], but returns as soon as the node has adopted a map that includes it.
// The reply may come later than that, and dht invite does not wait for it.
func requestUntilMember(ctx context.Context, c *client.Client, node *host.Node, n configs.Node) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	replied := make(chan error, 1)
	go func() { replied <- requestMembership(ctx, c, node.Info().Cluster.Name, n) }()

	for !membership.Has(node.Info().Cluster, n.Name) {
		select {
		case err := <-replied:
			return err
		case <-time.After(joinPollInterval):
		}
	}

	cancel()
	<-replied
	return nil
}

// requestMembership proposes a map that includes n, unless the current one does.
func requestMembership(ctx context.Context, c *client.Client, cluster string, n configs.Node) error {
	m, err := c.Map(ctx)
	if err == nil && m.Name() != cluster {
		err = fmt.Errorf("%w: the nodes belong to %q, not %q", events.ErrWrongCluster, m.Name(), cluster)
	}
	if err != nil || m.Index(n.Name) >= 0 {
		return err
	}

	next, err := setup.MapWith(m, n.Name, n.Rule)
	if err != nil {
		return err
	}
	return c.Apply(ctx, next)
}
