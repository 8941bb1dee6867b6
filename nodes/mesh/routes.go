package mesh

import (
	"context"
	"log/slog"
	"maps"
	"math/bits"
	"slices"
	"time"

	"dht/events"
	"dht/events/util/sleep"
	"dht/nodes/replica"
)

// routeSupervisor supervises the routes of a node's NATS server, which are its connections to the servers of its peers.
// A leaf has one such connection, to its hub.
//
// The supervisor has two tasks. [routeSupervisor.watch] tells the member table at once when a peer is lost or back,
// which heartbeats would show only later. [routeSupervisor.redial] restores routes sooner than the server would.
type routeSupervisor struct {
	isLeaf bool
	node   *replica.Node
	log    *slog.Logger
	broker interface {
		Joined() []string
		News() <-chan struct{}
		Redial(routes ...string) error
	}
	bus interface {
		Probe(peer string)
		ProbeAll()
		SendHeartbeat()
	}
	route          func(peer string) string // its most likely address, or ""
	probeTCP       func(peer string) bool   // sends a heartbeat over TCP, if that is possible
	answersOverTCP func(peer string) bool
	connected      func(peer string) bool // on the bus, through any server, or over TCP
}

// maxRedials is how many routes may be missing for a node to redial them. More suggest an overloaded machine, on which
// the attempts that are under way should be left to finish.
const maxRedials = 8

// watch reacts when the route to a peer's NATS server is lost or restored. It probes a peer that returns, because that
// peer may have a different map.
//
// The server signals shortly before its routes change. So each signal is followed by two checks of the routes: one
// after 100 ms, and one a second after that.
func (s *routeSupervisor) watch(ctx context.Context) {
	joined := PeersOf(s.broker.Joined()) // at the last check of the routes

	var delays []time.Duration             // of the checks that are still to be scheduled
	checkTimer := time.NewTimer(time.Hour) // an arbitrary long time, until the first signal
	defer checkTimer.Stop()

	// A leaf reaches its peers through its hub, and the subscriptions behind a new hub arrive late. So a leaf looks for
	// absent peers only if it has a hub, and that is stable.
	var absent []string
	checkPeers := func(routesStable bool) {
		if !s.isLeaf || (len(joined) > 0 && routesStable) {
			absent = s.markAbsent(absent)
		}
	}

	for {
		select {
		case <-ctx.Done():
			return
		case <-s.broker.News():
			delays = []time.Duration{100 * time.Millisecond, time.Second}
		case <-checkTimer.C:
			current := PeersOf(s.broker.Joined())
			s.handleRouteChanges(joined, current)
			checkPeers(maps.Equal(joined, current))
			joined = current
		case <-time.After(s.node.UntilHeartbeat()):
			// Only its hub gets a signal when a leaf disconnects, so also check at each heartbeat.
			checkPeers(len(delays) == 0)
			continue
		}

		// After a signal or a check of the routes, schedule the next check.
		if len(delays) > 0 {
			checkTimer.Reset(delays[0])
			delays = delays[1:]
		}
	}
}

// markDown marks a peer as down until its next message, as if a request that was sent just now had timed out.
//
// The member table also has Gone, for a refused connection. A node that is gone still gets requests, because over TCP
// those fail at once. On the bus they would time out, so Gone does not suit here.
func (s *routeSupervisor) markDown(peer string, now time.Time) {
	s.node.Members().Unanswered(peer, now, now)
}

// markAbsent marks the peers that are disconnected as down, and returns them. before is the result of the previous
// call. The peers in before that are connected again are probed.
//
// markAbsent checks only the links that involve a leaf. Those need it because a leaf sends and receives heartbeats only
// rarely, so that heartbeats would take half a minute to show a failure. A listening node checks all leaves, since only
// a leaf's hub sees its route close. A leaf checks all peers from which it has received a message on the bus.
func (s *routeSupervisor) markAbsent(before []string) (absent []string) {
	table := s.node.Members()
	now := s.node.Clock.Now()
	peers := table.Leaves()
	if s.isLeaf {
		peers = slices.DeleteFunc(table.View().Names(), func(name string) bool { return !table.HeardOnBus(name) })
	}

	for _, peer := range peers {
		if !s.connected(peer) {
			absent = append(absent, peer)
			if table.Up(peer, now) {
				s.markDown(peer, now)
				s.probeTCP(peer)
			}
		} else if slices.Contains(before, peer) {
			s.bus.Probe(peer)
		}
	}
	return absent
}

// handleRouteChanges logs the routes that were lost or added, and probes those peers.
func (s *routeSupervisor) handleRouteChanges(before, current map[string]bool) {
	for peer := range before {
		if !current[peer] {
			s.log.Warn("the route to a peer is lost", "peer", peer)
			// A probe over TCP shows at once whether the peer is alive. If none can be sent, assume that it is not.
			if probed := s.probeTCP(peer); !probed {
				s.markDown(peer, s.node.Clock.Now())
			}
		}
	}

	for peer := range current {
		if !before[peer] {
			s.log.Info("the route to a peer is up", "peer", peer)
			if !s.isLeaf {
				s.bus.Probe(peer)
				continue
			}
			s.bus.SendHeartbeat() // the next regular heartbeat may be far off
			s.bus.ProbeAll()      // the hub leads to all nodes
		}
	}
}

// redial dials the NATS servers of peers that answer over TCP, but have no route. After a partition, the two servers
// may be waiting half a minute between attempts. They may also keep dialing each other at the same moment, so that both
// connections are closed. Of two nodes, only the one whose name sorts first redials. Its attempt replaces its server's
// next one, so that the two servers no longer dial at the same time.
func (s *routeSupervisor) redial(ctx context.Context) {
	missing := map[string]int{} // for how many heartbeats each route has been missing
	for sleep.For(ctx, s.node.UntilHeartbeat()) == nil {
		var due []string
		var joined map[string]bool
		before := missing
		missing = map[string]int{}

		// Consider only the peers from which no heartbeat has arrived on the bus for two intervals.
		for _, name := range s.node.Members().WithoutHeartbeat(s.node.Clock.Now().Add(-2 * events.BeatEvery)) {
			route := s.route(name)
			if name < s.node.Name || route == "" || !s.answersOverTCP(name) {
				continue
			}
			// Query the server only if needed.
			if joined == nil {
				joined = PeersOf(s.broker.Joined())
			}
			if joined[name] {
				continue
			}

			missing[name] = before[name] + 1
			if isRedialDue(missing[name]) {
				due = append(due, route)
			}
		}

		if len(due) == 0 || len(missing) > maxRedials {
			continue
		}
		if err := s.broker.Redial(due...); err != nil {
			s.log.Debug("cannot redial routes", "err", err) // the server's own attempts continue
		}
	}
}

// isRedialDue reports whether to redial a route that has been missing for so many heartbeats. It backs off by a factor
// of four: 2, 8, 32 and so on, which are the odd powers of two.
func isRedialDue(heartbeats int) bool {
	return bits.OnesCount(uint(heartbeats)) == 1 && bits.TrailingZeros(uint(heartbeats))%2 == 1
}
