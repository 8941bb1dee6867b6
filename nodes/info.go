package nodes

import (
	"cmp"
	"runtime"

	"dht/events"
)

// rule returns the node's placement rule, or "" if the node is not in the map.
func (n *snapshot) rule() string {
	if n.index < 0 {
		return ""
	}
	return n.Map.NodeRule(n.index).String()
}

// unready returns why the node serves nothing or only reads, or "".
func (n *snapshot) unready() string {
	if err := cmp.Or(n.Ready(), n.Health()); err != nil {
		return err.Error()
	}
	return ""
}

func (n *snapshot) Info() events.Info {
	stats := n.Store.Stats()
	info := events.Info{
		Node:         n.Name,
		ID:           n.id,
		Intents:      true,
		HashTags:     true,
		Rule:         n.rule(),
		Map:          n.Map.ID(),
		Cluster:      n.Map.Cluster(),
		Earlier:      n.members.View().EarlierClusters(),
		Keys:         stats.Keys,
		Misplaced:    max(0, n.misplaced-int(n.dropped.Load())),
		Clean:        n.clean,
		Filling:      n.abstention() != nil,
		Unavailable:  n.unavailable() != nil,
		Origin:       n.Store.Origin().ID,
		BeatInterval: n.BeatInterval,
		Newest:       n.Store.Newest(),
		Remembers:    n.members.Remembered(),
		Origins:      n.members.Origins(),
		Bytes:        stats.Bytes,
		Started:      n.started.UTC(),
		UptimeMS:     n.Clock.Now().Sub(n.started).Milliseconds(),
		Time:         n.Clock.Now().UnixMilli(),
		Date:         n.reportedExpiryTime(),
		ClockOffMS:   n.members.ClockOff(n.Clock.Now()).Milliseconds(),
		Unready:      n.unready(),
		Warning:      n.Warning(),
		Build:        n.Build,
		OS:           runtime.GOOS,
		Load:         n.meter.load(),
		Links:        n.Links(),
		Repair:       n.repairStatus(),
		Down:         n.members.Down(n.Clock.Now()),
		Addresses:    n.CurrentAddresses(),
		Stream:       n.streamStatus(),
		Settings:     digest(n.Settings),
		Users:        digest(n.Users),

		CertificateEnds: n.CertificateExpiry(), CAKey: n.CAKey(),
	}
	if n.Describe != nil {
		n.Describe(&info)
	}
	return info
}

// SetAddresses replaces [Options.Addresses], after the machine's address has changed.
func (n *Node) SetAddresses(a events.Addresses) { n.newAddresses.Store(&a) }

// CurrentAddresses returns where other nodes reach this one.
func (n *Node) CurrentAddresses() events.Addresses {
	return *cmp.Or(n.newAddresses.Load(), &n.Addresses)
}

func (n *Node) streamStatus() *events.Stream {
	if n.Stream == nil {
		return nil
	}
	return n.Stream()
}

func (n *snapshot) repairStatus() events.Repair {
	r := events.Repair{Left: int(n.repair.left.Load()), Done: int(n.repair.done.Load()), Bytes: n.repair.bytes.Load()}
	if n.previousMap() != nil {
		r.First = n.first
	}
	return r
}
