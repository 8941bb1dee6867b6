package host

import (
	"slices"

	"dht/configs"
	"dht/events"
	"dht/nodes/bus"
	"dht/nodes/redis"
)

func (n *Node) redisOptions() redis.Options {
	o := redis.Options{AllowFlush: n.o.AllowFlush, Logger: n.log, OwnView: n.config.RedisView == configs.NodeView,
		Users: n.users}
	if n.certs != nil {
		o.TLS = n.certs.Server()
	}
	if n.peers != nil {
		channels := bus.NewChannels(n.conn, events.NewSubjects(n.config.Prefix))
		channels.Up = n.othersUp
		n.parts = append(n.parts, part{"channels on the bus", channels.Close})
		o.Channels = channels
	}
	return o
}

// othersUp returns the names of the other nodes that are up.
func (n *Node) othersUp() []string {
	members, now := n.node.Members(), n.node.Clock.Now()
	return slices.DeleteFunc(members.View().Names(), func(name string) bool {
		return name == n.self.Name || !members.Up(name, now)
	})
}
