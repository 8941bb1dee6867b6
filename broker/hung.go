package broker

import (
	"slices"
	"time"

	"github.com/nats-io/nats-server/v2/server"
)

const (
	listenEvery = time.Second
	// Nodes send a heartbeat every second. A route is suspect if it had traffic in steadyLooks consecutive polls, and
	// then none in silentLooks.
	steadyLooks = 5
	silentLooks = 2
	// A suspect route is closed after one unanswered ping, within 6 s of its last message, so that queued messages do
	// not arrive long after their timeout. Otherwise more pings may be outstanding, because on a slow link the answer
	// queues behind other traffic.
	hastyPings   = 1
	patientPings = 10
	// With more routes than this the server stays patient. The setting applies to all routes, and each route that comes
	// back is announced to all servers by all servers, so haste would keep an overloaded cluster from recovering.
	maxHastyRoutes = 16
)

// heard tracks the incoming traffic of a route.
type heard struct {
	messages int64
	spoke    int // consecutive polls with traffic, up to steadyLooks
	silent   int // consecutive polls without traffic since then
}

// hear updates the traffic of each route, and reports whether any is suspect. It counts polls, not time, because this
// machine may have slept.
func hear(before map[uint64]heard, routes []*server.RouteInfo) (now map[uint64]heard, silent bool) {
	now = map[uint64]heard{}
	for _, r := range routes {
		h := before[r.Rid]
		switch said := h.messages != r.InMsgs; {
		case h.spoke >= steadyLooks && !said:
			h.silent++
		case h.spoke >= steadyLooks:
			h.silent = 0
		case said:
			h.spoke++
		default:
			h.spoke = 0
		}
		h.messages = r.InMsgs
		now[r.Rid] = h
		silent = silent || h.silent >= silentLooks
	}
	return now, silent
}

// listen lowers the ping limit while a route is suspect.
func (w *watcher) listen(now time.Time) {
	if w.broker.RouteAddr() == nil || now.Sub(w.listened) < listenEvery*9/10 {
		return
	}
	w.listened = now
	list, err := w.broker.server.Routez(nil)
	if err != nil { // only for invalid options
		return
	}
	var silent bool
	w.heard, silent = hear(w.heard, list.Routes)
	w.large = w.large || len(list.Routes) > maxHastyRoutes
	silent = silent && !w.large
	if silent && w.alive != nil {
		silent = slices.ContainsFunc(list.Routes, func(r *server.RouteInfo) bool {
			return w.heard[r.Rid].silent >= silentLooks && !w.alive(r.RemoteName)
		})
	}
	if silent == w.hasty {
		return
	}
	pings := patientPings
	if silent {
		pings = hastyPings
	}
	if err := w.broker.change(func(o *server.Options) { o.Cluster.MaxPingsOut = pings }); err != nil {
		w.log.Debug("no change", "err", err) // retried at the next poll
		return
	}
	w.hasty = silent
}
