package nodes

import (
	"time"

	"dht/events"
)

// fastHeartbeatsFor is how long after a change of the map every node beats each second: the others wait for it.
const fastHeartbeatsFor = 30 * time.Second

// UntilHeartbeat is how long to wait until the node's next beat. Whatever it does now and then it does at a beat: it is
// awake then.
func (n *Node) UntilHeartbeat() time.Duration {
	now, interval := n.Clock.Now(), n.BeatInterval
	if int64(now.Sub(n.started)) < n.fastHeartbeatsUntil.Load() {
		interval = 0
	}
	return interval.UntilBeat(now)
}

// Heartbeat is what the node says at each beat.
func (n *Node) Heartbeat() events.Beat {
	s, now := n.current.Load(), n.Clock.Now()
	n.syncClock(now)
	n.savePeers(now)
	return events.Beat{Node: n.Name, Run: n.id, Map: s.Map.ID(), BeatInterval: n.BeatInterval, Clean: s.clean,
		Newest: n.Store.Newest(), Origin: n.Store.Origin().ID,
		Filling: s.abstention() != nil, Unavailable: s.unavailable() != nil, Time: now.UnixMilli(), Date: n.reportedExpiryTime()}
}

// HandleHeartbeat processes a heartbeat. It reports whether the sender should be asked for its [events.Info]; see
// [members.Table.Beat].
func (n *Node) HandleHeartbeat(b events.Beat, path events.LinkPath) (ask bool) {
	now := n.Clock.Now()
	ask = n.members.Beat(b, path, now)
	n.handlePeerDate(b.Date, now)
	return ask
}
