package broker

import (
	"slices"
	"time"

	"github.com/nats-io/nats-server/v2/server"
)

// A route is a connection between two servers. If the other machine hangs or vanishes, the route stays open, and
// messages queue up in it. The server closes a route after some unanswered pings, but a limit that notices a dead route
// quickly would also close a slow one. So the limit is high, and is lowered while a route that was busy has fallen
// silent.

const (
	routeCheckEvery = time.Second
	// Nodes send a heartbeat every second. A route is suspect if it had traffic in steadyPolls consecutive polls, and
	// then none in silentPolls.
	steadyPolls = 5
	silentPolls = 2
	// A suspect route is closed after one unanswered ping, within 6 s of its last message, so that queued messages do
	// not arrive long after their timeout. Otherwise more pings may be outstanding, because on a slow link the answer
	// queues behind other traffic.
	hastyPings   = 1
	patientPings = 10
	// With more routes than this, the limit is never lowered. The limit applies to all routes, so an overloaded cluster
	// would close many of them. Each route that comes back is announced to all servers by all servers, and that further
	// load would keep the cluster from recovering. In such a cluster, a dead route to a moved peer may last 30 s.
	maxHastyRoutes = 16
)

// traffic tracks the incoming traffic of a route.
type traffic struct {
	messages int64
	active   int // consecutive polls with traffic, up to steadyPolls
	silent   int // consecutive polls without traffic since then
}

// trackTraffic updates the traffic of each route, and reports whether any is suspect. It counts polls, not time,
// because this machine may have slept. Once a route has had traffic in steadyPolls consecutive polls, it counts as busy
// for good, and only its silent polls are counted from then on.
func trackTraffic(before map[uint64]traffic, routes []*server.RouteInfo) (now map[uint64]traffic, suspect bool) {
	now = map[uint64]traffic{}
	for _, r := range routes {
		h := before[r.Rid]
		switch sent := h.messages != r.InMsgs; {
		case h.active >= steadyPolls && !sent:
			h.silent++
		case h.active >= steadyPolls:
			h.silent = 0
		case sent:
			h.active++
		default:
			h.active = 0
		}
		h.messages = r.InMsgs
		now[r.Rid] = h
		suspect = suspect || h.silent >= silentPolls
	}
	return now, suspect
}

// checkRoutes lowers the ping limit while a route is suspect. The [watcher] calls it at each of its polls. w.hasty says
// whether the low limit is set, and w.manyRoutes whether the server has ever had more than maxHastyRoutes routes.
func (w *watcher) checkRoutes(now time.Time) {
	// Check about once per routeCheckEvery. The margin keeps a poll that comes slightly early from being skipped.
	if w.broker.RouteAddr() == nil || now.Sub(w.routesChecked) < routeCheckEvery*9/10 {
		return
	}

	w.routesChecked = now
	list, err := w.broker.server.Routez(nil)
	if err != nil { // only for invalid options
		return
	}

	var suspect bool
	w.traffic, suspect = trackTraffic(w.traffic, list.Routes)
	w.manyRoutes = w.manyRoutes || len(list.Routes) > maxHastyRoutes
	suspect = suspect && !w.manyRoutes
	// A silent route is not suspect if its server is known to be running. That server is probably sending a long
	// message.
	if suspect && w.alive != nil {
		suspect = slices.ContainsFunc(list.Routes, func(r *server.RouteInfo) bool {
			return w.traffic[r.Rid].silent >= silentPolls && !w.alive(r.RemoteName)
		})
	}

	// After this machine's address has changed, every route is suspect for a few polls, because it may still use the
	// old address.
	if w.broker.probePolls.Load() > 0 {
		w.broker.probePolls.Add(-1)
		suspect = !w.manyRoutes
	}

	if suspect == w.hasty {
		return
	}

	pings := patientPings
	if suspect {
		pings = hastyPings
	}
	if err := w.broker.change(func(o *server.Options) { o.Cluster.MaxPingsOut = pings }); err != nil {
		w.log.Debug("no change", "err", err) // retried at the next poll
		return
	}
	w.hasty = suspect
}
