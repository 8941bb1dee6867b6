package host

import (
	"net"
	"time"

	"dht/configs"
	"dht/configs/certs"
	"dht/events"
	"dht/nodes/bus"
	"dht/nodes/redis"
)

func (n *Node) redisOptions() redis.Options {
	o := redis.Options{AllowFlush: n.o.AllowFlush, Logger: n.log, OwnView: n.config.RedisView == configs.NodeView,
		Users: n.users, Join: n.openRelay()}
	if n.certs != nil {
		o.TLS = n.certs.Server()
		o.Services = map[string]func(net.Conn){certs.RenewalService: n.renewer.Serve}
	}
	if n.peers != nil {
		channels := bus.NewChannels(n.conn, events.NewSubjects(n.config.Prefix))
		channels.Node = n.node
		channels.Do = func(op events.Op, r events.Request, within time.Duration, reply func(events.Answer, error)) {
			n.bus.Coordinator.Do(op, r, within, reply) // n.bus is opened after the Redis server
		}
		n.parts = append(n.parts, part{"channels on the bus", channels.Close})
		o.Channels = channels
	}
	return o
}
