// Package embedded runs a dht node in the caller's process.
//
// The node is the same as that of the command dht node, and can be in a cluster with such nodes. It listens on the
// addresses in its configuration, and uses the certificates and users that the configuration names.
//
// The package installs no signal handlers, changes no setting of the process, and prints nothing. The caller stops the
// node with [Node.Close]. See docs/guides/embed.md.
package embedded

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"

	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/client/cli/host"
	"dht/configs"
	"dht/events"
	"dht/nodes/members"
)

// Options configure [Start]. Set either File or Config.
type Options struct {
	File string // path of a cluster file
	// Config is a cluster file as a value. As in a file, Epoch and Copies default to 1. It must not be modified while
	// the node runs.
	Config *configs.Config
	Node   string // name of the node to run; may be empty if the cluster has only one

	// Insecure allows addresses that other machines can reach without TLS or users. It also lets a node without users
	// serve the other users of this machine.
	Insecure bool

	NATS   []nats.Option // credentials for external NATS servers
	Logger *slog.Logger  // nil discards the log
}

// Node is a running node. It is safe for concurrent use.
type Node struct {
	host   *host.Node
	client *client.Client
	close  func() error
}

// Start starts a node and returns when it is ready. ctx limits only the start.
//
// If keys have several copies, a node with a new data directory is not ready until all other nodes are up. Start the
// nodes of such a cluster concurrently.
//
// A data directory that must not be used any more, such as an older copy, is renamed, and the node starts with an
// empty one. With one copy of each key, a node on an older copy serves nothing until [client.Client.ConfirmLoss].
// An invalid configuration is reported as [events.ErrConfig].
func Start(ctx context.Context, o Options) (*Node, error) {
	opts, err := o.hostOptions()
	if err != nil {
		return nil, err
	}

	n, err := start(ctx, opts)
	obsolete, ok := errors.AsType[*members.ObsoleteError](err)
	if !ok {
		return n, err
	}

	// The node has found that its data must not be used. Keep the data directory under another name, and start again.
	kept, failed := host.SetAside(opts.Config, opts.Node)
	if failed != nil {
		return nil, errors.Join(err, failed)
	}
	opts.Logger.Warn("starting with an empty data directory", "because", err, "old data kept as", kept)
	// Diverged means that the old data was written apart from the cluster, so no other node has its keys. Log how to
	// load them.
	if obsolete.Diverged {
		host.ReportDiverged(opts, kept)
	}

	// The empty directory has no cluster maps, so pass on those that the node has learned. Older lets repair still read
	// the old records. It stays unset if the node was removed while it was down, because none of its records may return
	// then.
	opts.Maps = obsolete.Maps
	if !obsolete.GivenUp {
		opts.Older = kept
	}
	return start(ctx, opts)
}

// start opens the node, and waits until it serves.
func start(ctx context.Context, o host.Options) (*Node, error) {
	h, err := host.Open(ctx, o)
	if err != nil {
		return nil, err
	}
	// Filled waits until the node has met its peers and, with a new data directory, has copied its records from them.
	if err := cmp.Or(h.Filled(ctx), context.Cause(ctx)); err != nil {
		// The node's own failure is the better explanation.
		select {
		case err = <-h.Failed():
		default:
		}
		return nil, errors.Join(fmt.Errorf("start node %s: %w", o.Node.Name, err), h.Close())
	}

	c, err := h.Connect(ctx)
	if err != nil {
		return nil, errors.Join(err, h.Close())
	}
	return &Node{host: h, client: c, close: sync.OnceValue(h.Close)}, nil
}

func (o Options) hostOptions() (host.Options, error) {
	c, err := o.config()
	if err != nil {
		return host.Options{}, err
	}
	if o.Node == "" && len(c.Nodes) == 1 {
		o.Node = c.Nodes[0].Name
	}
	self, err := c.Node(o.Node)
	return host.Options{Config: c, Node: self, Insecure: o.Insecure, NATS: slices.Clone(o.NATS), Build: "embedded",
		NoBus:  self.Bus == "" && !self.Leaf && len(c.NATS) == 0,
		Logger: cmp.Or(o.Logger, slog.New(slog.DiscardHandler))}, err
}

func (o Options) config() (*configs.Config, error) {
	switch {
	case (o.File == "") == (o.Config == nil):
		return nil, fmt.Errorf("%w: set either File or Config", events.ErrConfig)
	case o.File != "":
		return configs.Load(o.File)
	}

	c := *o.Config
	c.File = cmp.Or(c.File, "the configuration")
	c.Epoch = cmp.Or(c.Epoch, 1)
	c.Copies = cmp.Or(c.Copies, 1)
	return &c, c.Validate()
}

// Client returns a client of the whole cluster, which is valid until [Node.Close]. It has the rights of a node, and so
// needs no login. For other options, use [client.Client.Share].
func (n *Node) Client() *client.Client { return n.client }

// Failed returns a channel that delivers an error if the node cannot continue, for example because its disk has failed,
// another process has its name, or a NATS server has closed its connection for good. The caller should then close the
// node, and may start it again.
func (n *Node) Failed() <-chan error { return n.host.Failed() }

// Close closes the client, completes the requests in flight, and stops the node. It is idempotent.
func (n *Node) Close() error { return n.close() }
