// Package host assembles a node: it opens the parts that a cluster file asks for,
// gives each to those that need it, and closes them in the reverse order.
//
// It decides nothing about keys, reads neither flags nor the environment and writes
// nothing but its log: who runs a node says in [Options] what to do. The command
// line runs nodes by it, and so do tests that want whole ones. It may import every
// package below the command line.
package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"time"

	"github.com/nats-io/nats.go"

	"dht/broker"
	"dht/client/monitor/web"
	"dht/configs"
	"dht/events"
	"dht/nodes"
	"dht/nodes/bus"
	"dht/nodes/coordinator"
	"dht/nodes/placement"
	"dht/nodes/redis"
	"dht/nodes/repair"
	"dht/nodes/store"
	"dht/nodes/tcp"
)

// Options say which node to run, and how.
type Options struct {
	Config     *configs.Config  // the cluster file, which must not change any more
	Node       configs.Node     // of Config, or one that has no place in it yet: then Maps are needed
	Maps       []events.Cluster // the one in force, and earlier ones that are not over; nil: the data folder knows
	Insecure   bool             // listen where other machines can reach
	NoBus      bool             // TCP only
	AllowFlush bool             // FLUSHDB deletes
	Standby    bool             // wait until the process that is the node has gone: only where the journal is in a stream
	Older      string           // folder of the node that was set aside for an empty one, see [SetAside]; empty: there is none
	Build      string           // what the node says it was built from
	TCP        net.Listener     // on the node's tcp address; nil: yet to be opened
	NATS       []nats.Option    // who the node is to outside NATS servers
	Logger     *slog.Logger     // nil: nowhere

	Now func() time.Time // the machine's clock; nil: time.Now
}

// Node is a node with all its parts, which answers wherever it is to be reached.
type Node struct {
	o      Options
	config *configs.Config
	self   configs.Node
	log    *slog.Logger
	security
	parts      []part
	broker     *broker.Broker // nil with outside NATS servers
	conn       *nats.Conn     // nil without a bus
	peers      *bus.Peers     // nil without a bus
	bus        *bus.Server    // nil without a bus
	pool       *tcp.Pool      // nil without a tcp address
	redis      *redis.Server  // nil without a tcp address
	web        *web.Server    // nil without an http address
	store      *store.Journal
	directory  os.FileInfo           // the data directory when it was opened; nil if the journal is in a stream
	stream     func() *events.Stream // nil, as what follows: the journal is in a folder
	inDoubt    func() bool           // another process may be the node by now
	node       *nodes.Node
	repair     *repair.Repair
	proposer   *coordinator.Proposer
	openedAt   time.Time      // when it began to meet the others
	initialMap *placement.Map // by which it did
	failed     chan error
	stop       context.CancelFunc
	done       chan struct{}
}

// part is one running thing of a node, closed in the reverse order of opening.
type part struct {
	name  string
	close func() error
}

// Open acquires everything a node needs, then lets it answer. On failure nothing
// stays behind. Until ctx ends it waits for outside NATS servers.
func Open(ctx context.Context, o Options) (_ *Node, err error) {
	if err := o.check(); err != nil {
		return nil, err
	}
	ignoreFileSizeSignal()
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	n := &Node{o: o, config: o.Config, self: o.Node, log: o.Logger,
		failed: make(chan error, 1), done: make(chan struct{})}
	defer func() {
		if err != nil {
			err = errors.Join(err, n.closeParts())
		}
	}()
	if err := n.openSecurity(); err != nil {
		return nil, err
	}
	if err := n.open(ctx); err != nil {
		return nil, err
	}
	if err := n.serve(ctx); err != nil {
		return nil, err
	}
	for _, damage := range n.store.Damage() {
		n.node.Notify(events.Event{Type: events.EventCorrupt, Detail: damage})
	}
	select {
	case err := <-n.obsolete():
		return nil, err
	default:
	}
	n.watch()
	return n, nil
}

// check says what keeps the node from being run like this.
func (o Options) check() error {
	c, n := o.Config, o.Node
	switch exposed := n.Exposed(); {
	case len(exposed) > 0 && !o.Insecure && !c.Secured():
		return fmt.Errorf("%w: node %s would listen on %s (%s), which other machines reach, without TLS or users: "+
			"bind a loopback address, let dht init make both, or say --insecure",
			events.ErrConfig, n.Name, exposed[0].Addr, exposed[0].Key)
	case o.NoBus && n.TCP == "":
		return fmt.Errorf("%w: node %s has no tcp address in %s, and --no-bus leaves it no other way to be reached",
			events.ErrConfig, n.Name, c.File)
	case c.InStream(n) && o.NoBus:
		return fmt.Errorf("%w: node %s keeps its journal in a stream on the bus: leave out --no-bus",
			events.ErrConfig, n.Name)
	case o.Standby && !c.InStream(n):
		return fmt.Errorf("%w: node %s keeps its journal in a folder, which nobody else has: "+
			"--standby is for journal = \"jetstream\"", events.ErrConfig, n.Name)
	case !o.NoBus && n.Bus == "" && !n.Leaf && len(c.NATS) == 0:
		return fmt.Errorf("%w: node %s has no bus address in %s: give it one, or say --no-bus", events.ErrConfig, n.Name,
			c.File)
	}
	return nil
}

// Ready says why nobody should send requests here now; nil: nothing speaks against it. A node that
// has left still answers them, but is about to be stopped. One that waits for a place hands them on,
// and whoever starts several such nodes one after the other need not wait for it.
func (n *Node) Ready() error { return cmp.Or(n.node.Ready(), n.partsReady(), n.checkMember()) }

func (n *Node) checkMember() error {
	if m := n.node.Map(); m.Index(n.self.Name) < 0 && !n.store.Newest().IsZero() {
		return fmt.Errorf("%w: %s has left the cluster with epoch %d or before", events.ErrStaleMap, n.self.Name, m.Epoch())
	}
	return nil
}

func (n *Node) partsReady() error {
	if err := n.store.Ready(); err != nil {
		return err
	}
	if err := n.checkCertificate(); err != nil {
		return err
	}
	if n.conn != nil && !n.conn.IsConnected() {
		return fmt.Errorf("%w: no NATS server can be reached", events.ErrUnreachable)
	}
	if n.bus != nil {
		if err := n.bus.Ready(); err != nil {
			return err
		}
	}
	return n.checkPeersMet()
}

// Info describes the node and the map it holds.
func (n *Node) Info() events.Info { return n.node.Info() }

// Journal is where the node keeps its records: a folder, or a stream.
func (n *Node) Journal() string { return n.store.Name() }

// NATSAddr is the URL of the node's own NATS server; empty where it has none.
func (n *Node) NATSAddr() string {
	if n.broker == nil {
		return ""
	}
	return n.broker.URL()
}

// RouteAddr is where other nodes' NATS servers join this one's; nil where it has none.
func (n *Node) RouteAddr() net.Addr {
	if n.broker == nil {
		return nil
	}
	return n.broker.RouteAddr()
}

// TCPAddr is where Redis clients and other nodes reach it; nil where they do not.
func (n *Node) TCPAddr() net.Addr {
	if n.redis == nil {
		return nil
	}
	return n.redis.Addr()
}

// PageURL is the address of its page; empty where it has none.
func (n *Node) PageURL() string {
	if n.web == nil {
		return ""
	}
	return n.web.URL()
}

// Failed delivers the reason why the node cannot go on.
func (n *Node) Failed() <-chan error { return n.failed }

// Close answers what is in flight, then closes every part. It is idempotent.
func (n *Node) Close() error {
	n.stop()
	<-n.done
	return n.closeParts()
}

func (n *Node) closeParts() (err error) {
	for i := len(n.parts) - 1; i >= 0; i-- {
		if closeErr := n.parts[i].close(); closeErr != nil {
			err = errors.Join(err, fmt.Errorf("close %s: %w", n.parts[i].name, closeErr))
		}
	}
	n.parts = nil
	return err
}

// watch waits for the first reason why the node cannot go on.
func (n *Node) watch() {
	var brokerFailed, busFailed, tcpFailed <-chan error
	if n.broker != nil {
		brokerFailed = n.broker.Failed()
	}
	if n.bus != nil {
		busFailed = n.bus.Failed()
	}
	if n.redis != nil {
		tcpFailed = n.pool.Failed()
	}
	ctx, stop := context.WithCancel(context.Background())
	n.stop = stop
	go func() {
		defer close(n.done)
		defer n.watchRoutes(ctx)()
		defer n.watchMap(ctx)()
		defer n.watchHub(ctx)()
		defer n.watchUsers(ctx)()
		defer n.watchCertificate(ctx)()
		defer n.watchClock(ctx)()
		defer n.watchData(ctx)()
		select {
		case <-ctx.Done():
		case err := <-brokerFailed:
			n.fail(err)
		case err := <-busFailed:
			n.fail(err)
		case err := <-tcpFailed:
			n.fail(err)
		case err := <-n.obsolete():
			n.fail(err)
		case <-n.store.Failed():
			n.fail(cmp.Or(n.checkDataReturned(), n.store.Err()))
		}
	}()
}

// fail delivers the first reason why the node cannot go on.
func (n *Node) fail(err error) {
	select {
	case n.failed <- err:
	default:
	}
}

// obsolete delivers the reason to set the data directory aside. A stream is left to the operator: its node stays up,
// serves nothing, and says why.
func (n *Node) obsolete() <-chan error {
	if n.stream != nil {
		return nil
	}
	return n.node.Obsolete()
}
