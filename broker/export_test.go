package broker

import "github.com/nats-io/nats-server/v2/server"

// TolerateUnansweredPings raises the ping limit to almost an hour, so that a route is closed only if it is suspect.
func (b *Broker) TolerateUnansweredPings() error {
	return b.change(func(o *server.Options) { o.Cluster.MaxPingsOut = 1000 })
}
