package client

import (
	"context"
	"errors"
	"slices"
	"time"

	"dht/events"
)

// announcement lists the nodes that have named one map in a short info. An info is a node's report on itself, which a
// [discovery] collects. A full info grows with the cluster, and a client that only needs the map reads just two full
// infos. So the nodes of a large cluster may answer with a short info, which only identifies their map. The client then
// requests the full info of the nodes that answered first.
type announcement struct {
	id    events.MapID
	nodes []string // in the order of their answers
	asked int      // how many of them were sent a request
}

// maxAnnouncements limits the maps that one discovery follows up.
const maxAnnouncements = 16

// newShortDiscovery returns a discovery for a caller that needs the map, but not every node's info.
func (c *Client) newShortDiscovery() *discovery {
	d := c.newDiscovery()
	d.short = true
	return d
}

// query returns the message of the next broadcast.
func (d *discovery) query() []byte {
	if d.short {
		return []byte(`{"x-short":true}`)
	}
	return nil
}

// announce records a short info.
func (d *discovery) announce(info events.Info) {
	i := slices.IndexFunc(d.announced, func(a *announcement) bool { return a.id == info.Map })
	switch {
	case i < 0 && len(d.announced) < maxAnnouncements:
		d.announced = append(d.announced, &announcement{id: info.Map, nodes: []string{info.Node}})
	case i >= 0 && !slices.Contains(d.announced[i].nodes, info.Node):
		d.announced[i].nodes = append(d.announced[i].nodes, info.Node)
	}
}

// awaitsMap reports whether a node has announced a map that has not arrived yet.
func (d *discovery) awaitsMap() bool {
	return slices.ContainsFunc(d.announced, func(a *announcement) bool { return d.maps[a.id] == nil })
}

// followUp requests the full info of two nodes for each announced map, because a map is adopted when two nodes report
// it. In each further round it tries one more node. It reports whether it has sent a request, which makes another
// broadcast unnecessary. The caller holds r.mu.
func (r *infoRounds) followUp(ctx context.Context) (sent bool) {
	for _, a := range r.announced {
		for r.short && a.asked < min(len(a.nodes), 2+r.round) {
			node := a.nodes[a.asked]
			a.asked++
			sent = true
			r.calls.Go(func() { r.requestFull(ctx, node) })
		}
	}
	return sent
}

// requestFull requests and records the full info of one node.
func (r *infoRounds) requestFull(ctx context.Context, node string) {
	sent := time.Now()
	answered := map[string]bool{}
	_, err := r.client.transport.Ask(ctx, node, idempotentMessage(events.OpInfo, nil), func(reply []byte) bool {
		r.receive(ctx, reply, sent, answered)
		return answered[node]
	})

	r.mu.Lock()
	defer r.mu.Unlock()
	// A refusal means that this user may not address single nodes. Broadcast again, and ask for full infos this time.
	if r.short && errors.Is(err, events.ErrRefused) {
		r.short = false
		r.startBroadcast(ctx)
	}
}
