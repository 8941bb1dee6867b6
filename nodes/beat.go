package nodes

import (
	"maps"
	"time"

	"dht/events"
)

// beatFastFor is how long after a change of the map every node beats each second: the others wait for it.
const beatFastFor = 30 * time.Second

// UntilBeat is how long to wait until the node's next beat. Whatever it does now and then it does at a beat: it is
// awake then.
func (n *Node) UntilBeat() time.Duration {
	now, interval := n.Clock.Now(), n.BeatInterval
	if int64(now.Sub(n.started)) < n.beatsFastUntil.Load() {
		interval = 0
	}
	return interval.UntilBeat(now)
}

// rememberEvery is how often the node writes down how far the others are, where that has changed.
const rememberEvery = 10 * time.Second

// remember writes down how far the others are, for when this node is the only one to know: see [members.ErrOlder].
func (n *Node) remember(now time.Time) {
	last, since := n.remembered.Load(), max(1, int64(now.Sub(n.started)))
	isDue := last == 0 || since-last >= int64(rememberEvery)
	if !n.at.Load().replicated() || !isDue || !n.remembered.CompareAndSwap(last, since) {
		return
	}
	if others := n.members.Remembered(); !maps.Equal(others, n.Store.Remembered()) {
		n.Store.Remember(others, func(error) {}) // a full disk keeps nobody from serving
	}
}

// Beat is what the node says at each beat.
func (n *Node) Beat() events.Beat {
	s, now := n.at.Load(), n.Clock.Now()
	n.followClocks(now)
	n.remember(now)
	return events.Beat{Node: n.Name, Run: n.id, Map: s.Map.ID(), BeatInterval: n.BeatInterval, Clean: s.clean,
		Newest: n.Store.Newest(), Filling: s.abstains() != nil, Time: now.UnixMilli(), Date: n.reportedDate()}
}

// HearBeat processes a heartbeat. It reports whether the sender should be asked for its [events.Info]; see
// [members.Table.Beat].
func (n *Node) HearBeat(b events.Beat, path events.LinkPath) (ask bool) {
	now := n.Clock.Now()
	ask = n.members.Beat(b, path, now)
	n.heardDate(b.Date, now)
	return ask
}
