package bus

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/nodes/members"
)

// A poll is a round of queries for the info of other nodes; see [handshake]. A leaf, such as a phone, should sleep
// between its heartbeats, so polls and heartbeats avoid waking it; see [Server.isLeaf].

const (
	// broadcastPolls is how many polls go to all nodes after the start, or after [Server.ProbeAll].
	broadcastPolls = 3
	// pollFanout is how many nodes each later poll queries, in turn. That keeps the links measured, and spreads what
	// heartbeats do not carry, such as the end of a map change.
	pollFanout = 4
	// Only one in leafPollRatio of those polls involves leaves, unless the map is changing.
	leafPollRatio = 64
)

// poller is the state of the handshake's periodic queries.
type poller struct {
	polls  int                           // number of polls that were not broadcasts
	next   int                           // position of the next node to query
	leaves map[string]*nats.Subscription // a leaf's subscriptions to the heartbeats of the other leaves
}

// poll queries other nodes and retries denied permissions. It returns the interval until the next poll. tries counts
// the polls since the start, or since the last [Server.ProbeAll].
func (h *handshake) poll(tries int) time.Duration {
	if tries <= broadcastPolls {
		h.queryAll()
	} else {
		h.querySome()
	}
	h.server.reconnectIfDenied()
	return h.pollInterval(tries)
}

// querySome queries the next few members that are up.
func (h *handshake) querySome() {
	s := h.server
	view := h.members.View()
	leaves := h.members.Leaves()

	h.polls++
	// The map is changing if a newer one is known, or if records are still moving from earlier ones.
	withLeaves := h.polls%leafPollRatio == 0 || view.Newer != nil || len(view.Earlier) > 0
	names := slices.DeleteFunc(view.Names(), func(name string) bool {
		if name == s.node.Name || !h.members.Up(name, s.node.Clock.Now()) {
			return true
		}
		return !withLeaves && (s.isLeaf() || slices.Contains(leaves, name))
	})

	if h.polls == 1 {
		h.next = rand.N(len(names) + 1) // or all nodes would query the same ones
	}
	for range min(len(names), pollFanout) {
		h.queryNode(names[h.next%len(names)])
		h.next++
	}
}

// pollInterval returns the pause after the given number of polls. It doubles with each poll up to a limit, and is
// shortened at random so that the nodes do not all poll at once.
//
// A leaf should wake only for its heartbeat. So a leaf polls at its next heartbeat at the latest. The other nodes adapt
// once their pause is as long as the heartbeat interval of the leaves. They then poll within a second after that
// heartbeat, while the leaves are awake.
func (h *handshake) pollInterval(tries int) time.Duration {
	now := h.server.node.Clock.Now()
	pause := members.Backoff(tries)
	pause -= rand.N(pause / 8)

	switch {
	case h.server.isLeaf():
		return min(pause, h.server.node.UntilHeartbeat())
	case pause < events.LeafInterval.Duration():
		return pause
	}

	// Wait for half of the pause, then for the next heartbeat of the leaves, and then for a random part of a second.
	pause /= 2
	return pause + events.LeafInterval.UntilBeat(now.Add(pause)) + rand.N(events.BeatEvery)
}

// sendHeartbeat publishes the periodic heartbeat. A leaf's heartbeat has a reply subject, and the nodes that are not
// leaves reply with their own heartbeats. The leaf also queries each node that did not reply to its previous heartbeat,
// because that may be a leaf that it has not met.
func (h *handshake) sendHeartbeat() {
	s := h.server
	if !s.isLeaf() {
		s.publishHeartbeat(false)
		return
	}
	if !s.conn.IsConnected() {
		return
	}

	h.followLeaves(h.members.Leaves())
	interval := s.node.BeatInterval.Duration()
	inbox := h.openQuery(query{heartbeat: true}, s.timeout(interval))
	s.logError("publish heartbeat",
		s.conn.PublishRequest(s.Subjects.Beat(s.node.Name), inbox, s.node.Heartbeat().Message()))

	// A node whose last heartbeat is older than one and a half intervals has not replied to the previous one.
	for _, name := range h.members.WithoutHeartbeat(s.node.Clock.Now().Add(-3 * interval / 2)) {
		h.queryNode(name)
	}
}

// handleHeartbeatReply handles another node's reply to the heartbeat that this leaf sent at the given time.
func (h *handshake) handleHeartbeatReply(message []byte, sent, now time.Time) {
	b, err := events.DecodeBeat(message)
	if err != nil {
		return
	}

	link := h.members.Link(b.Node)
	if now.Sub(sent) > events.BeatEvery+link.HedgeDelay() {
		b.Time = 0 // it was queued behind a long message, and would make the sender's clock seem slow
	}
	link.Observe(sent, now)
	h.server.receiveHeartbeat(b)
}

// followLeaves subscribes to the heartbeats of exactly the given leaves.
func (h *handshake) followLeaves(names []string) {
	s := h.server
	subs := map[string]*nats.Subscription{}
	for _, name := range names {
		sub := h.leaves[name]
		err := error(nil)
		if sub == nil {
			sub, err = s.conn.Subscribe(s.Subjects.Beat(name), s.handleHeartbeat)
		}
		s.logError("subscribe to heartbeats", err)
		if err == nil {
			subs[name] = sub
		}
	}

	for name, sub := range h.leaves {
		if subs[name] == nil {
			_ = sub.Unsubscribe() // fails only if the connection is closed
		}
	}
	h.leaves = subs
}
