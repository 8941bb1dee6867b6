package broker

import (
	"slices"
	"time"

	"github.com/nats-io/nats-server/v2/server"
)

const (
	listenEvery = time.Second
	// The nodes of joined servers beat each second. Where something has come at so many looks in a row, and then nothing
	// at some, the server may hang.
	steadyLooks = 5
	silentLooks = 2
	// Then its route is given up after one ping without an answer: 6 s after the last word at most, for what still waits
	// there would arrive when nobody expects it any more. Otherwise there may be more pings: an answer waits behind all
	// that goes the same way, over a slow link for long.
	hastyPings   = 1
	patientPings = 10
	// With more routes than this the server stays patient. The setting applies to all routes, and each route that comes
	// back is announced to all servers by all servers, so haste would keep an overloaded cluster from recovering.
	maxHastyRoutes = 16
)

// heard is what has come from a joined server.
type heard struct {
	messages int64
	spoke    int // looks in a row at which something had come, until they are steady
	silent   int // looks in a row at which nothing had, since then
}

// hear notes what has come by each route since the last look, and reports whether one of them that was steady is
// silent. Looks are counted, not time: on a machine that slept nobody has heard anything.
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

// listen looks for joined servers that hang, and has pings find out.
func (w *watcher) listen(now time.Time) {
	if w.broker.RouteAddr() == nil || now.Sub(w.listened) < listenEvery*9/10 {
		return
	}
	w.listened = now
	list, err := w.broker.server.Routez(nil)
	if err != nil { // only options can be wrong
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
		w.log.Debug("no change", "err", err) // until the next look
		return
	}
	w.hasty = silent
}
