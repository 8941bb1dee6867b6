package host

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"dht/client/gateway"
	"dht/configs"
	"dht/configs/certs"
	"dht/events"
	"dht/nodes/bus"
	"dht/nodes/coordinator"
	"dht/nodes/redis"
	"dht/nodes/redis/local"
	"dht/nodes/txn"
)

// checkRedis validates [Options.Redis] and [Options.RedisInsecure].
func (o Options) checkRedis() (err error) {
	var addr local.Addr
	if o.Redis != "" {
		err = addr.Set(o.Redis)
	}
	if o.RedisInsecure && o.Config.UsersFile() == "" {
		err = local.ErrNoUsers
	}

	if err = cmp.Or(err, addr.Check(o.RedisInsecure)); err != nil {
		return fmt.Errorf("%w: %w", events.ErrConfig, err)
	}
	return nil
}

// listenLocal binds [Options.Redis], if it is set. A failure is normally an error. But if the node has used the same
// address in its last run, it starts anyway and keeps trying: after a boot, another program may have taken the address
// first.
func (n *Node) listenLocal() error {
	last := n.config.Machine(n.self.Name).Redis
	if n.o.Redis == "" {
		if last != "" {
			n.log.Warn("this node last ran with --redis: if applications still use that address, restart it with the flag",
				"address", last)
		}
		return nil
	}

	listener, err := local.Listen(n.o.Redis)
	switch {
	case err == nil:
	case n.o.Redis == last:
		n.log.Warn("cannot listen on the --redis address; the node serves its cluster, and keeps trying", "err", err)
		listener = local.Defer(local.Addr(n.o.Redis), err)
	default:
		// Wrapping err would add the advice to run dht doctor, which checks only the ports in the cluster file.
		return fmt.Errorf("node %s: %v; fix that, or choose another address for --redis", n.self.Name, err)
	}

	n.localRedis = listener
	n.life.addPart("local Redis address", closeListener(listener))
	return nil
}

// redisError returns why the node does not listen on [Options.Redis], or "".
func (n *Node) redisError() string {
	if deferred, ok := n.localRedis.(*local.Deferred); ok {
		if err := deferred.Err(); err != nil {
			return err.Error()
		}
	}
	return ""
}

// closeListener adapts a listener, which the Redis server may close first, for [lifecycle.addPart].
func closeListener(listener net.Listener) func() error {
	return func() error {
		if err := listener.Close(); !errors.Is(err, net.ErrClosed) {
			return err
		}
		return nil
	}
}

// openRedis creates the Redis server, which is also the node's TCP server.
func (n *Node) openRedis(listener net.Listener, c *coordinator.Coordinator, transactions *txn.Manager,
	plain *gateway.Gateway) error {
	open := func(o redis.Options) {
		n.redis = redis.New(listener, n.pool, c, o)
		n.life.addPart("tcp", n.redis.Close)
	}
	o := n.redisOptions()
	o.Transactions = transactions
	if !n.o.NoBus { // the gateway watches keys on the bus
		o.Await = plain.PollOverTCP
	}
	if n.peers == nil {
		open(o)
		return nil
	}

	if !n.self.Leaf { // a leaf may be asleep, so it is the home of no queue
		o.Answer = plain.Answer
	}

	channels := n.openChannels()
	census := bus.NewCensus(n.conn, events.NewSubjects(n.config.Prefix), n.node)
	o.Channels = channels
	o.Poll = census.Poll
	o.Peers = census
	open(o)
	return n.serveCensus(census, channels)
}

// serveCensus lets the other nodes announce their Redis subscribers, and count those of this node.
func (n *Node) serveCensus(census *bus.Census, channels *bus.Channels) error {
	keep := func(sub *nats.Subscription, err error) error {
		if err != nil {
			return fmt.Errorf("subscribe to the counts of subscribers: %w", err)
		}
		n.life.addPart("counts of subscribers", func() error {
			_ = sub.Unsubscribe() // fails only if the connection is closed
			return nil
		})
		return nil
	}
	if err := keep(census.SubscribeToAnnouncements(n.redis.AnswerAnnouncement)); err != nil {
		return err
	}

	census.Answer = n.redis.AnswerCensus
	if n.self.Leaf {
		channels.Census = census
		return nil
	}
	return keep(census.Subscribe(n.conn))
}

func (n *Node) redisOptions() redis.Options {
	o := redis.Options{
		AllowFlush: n.o.AllowFlush,
		Logger:     n.log,
		OwnView:    n.config.RedisView == configs.NodeView,
		Users:      n.users,
		Guard:      n.guard,
		Join:       n.openRelay(),
		Local:      n.localRedis,
		Refusals:   n.refusals,
	}
	if n.certs != nil {
		o.TLS = n.certs.Server()
		o.Services = map[string]func(net.Conn){certs.RenewalService: n.renewer.Serve}
	}
	return o
}

// openChannels returns the connection of pub/sub to the bus.
func (n *Node) openChannels() *bus.Channels {
	channels := bus.NewChannels(n.conn, events.NewSubjects(n.config.Prefix))
	channels.Node = n.node
	if n.self.Leaf && n.broker != nil {
		channels.Hub = n.hubLink
	}
	channels.Do = func(op events.Op, r events.Request, within time.Duration, reply func(events.Answer, error)) {
		n.bus.Coordinator.Do(op, r, within, reply) // n.bus is opened after the Redis server
	}
	n.life.addPart("channels on the bus", channels.Close)
	return channels
}

// hubLink implements [bus.Channels.Hub].
func (n *Node) hubLink() bus.HubLink {
	return bus.HubLink{Server: strings.Join(n.broker.Joined(), " "), Sent: n.broker.SentToHub()}
}
