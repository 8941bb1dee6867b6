package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"dht/events"
	"dht/nodes/placement"
)

// discovery is what nodes say of themselves, as far as it was heard.
type discovery struct {
	client  *Client
	round   int       // how often all were asked, and the wait was over
	asked   time.Time // when the last round began
	infos   []events.Info
	between map[string][2]time.Time // by this machine's clock: when each node was asked for its info, and heard
	maps    map[events.MapID]*placement.Map
	offsets []time.Duration // of the nodes' clocks from this one's, of each message
	fresh   map[string]bool // nodes heard in this round
	refused error           // why the last message that was no info of the cluster does not count

	disowned map[claim]bool
}

// claim is that a node holds a map.
type claim struct {
	node string
	id   events.MapID
}

func (c *Client) newDiscovery() *discovery {
	return &discovery{client: c, maps: map[events.MapID]*placement.Map{}, fresh: map[string]bool{},
		between: map[string][2]time.Time{}, disowned: map[claim]bool{}}
}

// take takes one reply.
func (d *discovery) take(reply []byte) {
	info, m, err := infoIn(reply)
	wanted := d.client.cluster
	switch {
	case err != nil && info.Node == "": // somebody else's
	case err != nil:
		d.refused = err
	case wanted != "" && info.Cluster.Name != wanted:
		d.refused = fmt.Errorf("%w: the nodes that answer are of cluster %q, not of %q",
			events.ErrWrongCluster, info.Cluster.Name, wanted)
	case !d.fresh[info.Node] && !d.disowned[claim{info.Node, info.Map}]: // the first word of a node counts
		d.note(info, m)
	}
}

func (d *discovery) note(info events.Info, m *placement.Map) {
	d.fresh[info.Node] = true
	d.between[info.Node] = [2]time.Time{d.asked, time.Now()}
	d.maps[info.Map] = m
	d.offsets = append(d.offsets, time.UnixMilli(info.Time).Sub(d.client.clock.Now()))
	for i := range d.infos {
		if d.infos[i].Node == info.Node {
			d.infos[i] = info
			return
		}
	}
	d.infos = append(d.infos, info)
}

// disown forgets what was said in a node's name, and not by the node.
func (d *discovery) disown(said events.Info) {
	d.disowned[claim{said.Node, said.Map}] = true
	d.infos = slices.DeleteFunc(d.infos, func(i events.Info) bool { return i.Node == said.Node && i.Map == said.Map })
}

// agreed reports whether all who were heard name one map, and not one alone where
// there are more.
func (d *discovery) agreed() bool {
	return len(d.maps) == 1 && len(d.infos) >= min(2, len(d.infos[0].Cluster.Nodes))
}

func (d *discovery) backers(id events.MapID) (n int) {
	for i := range d.infos {
		if d.infos[i].Map == id {
			n++
		}
	}
	return n
}

// newest is what the one says who names the newest map.
func (d *discovery) newest() events.Info { return d.candidates()[0] }

// candidates are the infos by their map, the newest first, then the one that more
// nodes hold.
func (d *discovery) candidates() []events.Info {
	list := slices.Clone(d.infos)
	slices.SortStableFunc(list, func(a, b events.Info) int {
		return cmp.Or(cmp.Compare(b.Map.Epoch, a.Map.Epoch), cmp.Compare(d.backers(b.Map), d.backers(a.Map)),
			cmp.Compare(a.Map.Hash, b.Map.Hash))
	})
	return list
}

// askAgain is the first pause after which nodes that were not heard are asked
// again: interest in a subject takes a moment to reach the other servers.
const askAgain = 50 * time.Millisecond

// foreignRounds is for how many rounds those of another cluster do not mean that there
// is none of the right one.
const foreignRounds = 2

// discover asks all nodes of themselves until enough is true or the time is over: at
// least one, or [events.ErrUnreachable]; or [events.ErrWrongCluster] where only
// nodes of another cluster are heard.
func (c *Client) discover(ctx context.Context, d *discovery, within time.Duration, enough func() bool) error {
	caller := ctx
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	for pause := askAgain; ; pause *= 2 {
		err := c.discoverOnce(ctx, d, pause, enough)
		d.round++
		clear(d.fresh)
		switch {
		case c.ctx.Err() != nil:
			return fmt.Errorf("%w from any node: %w", events.ErrUnreachable, errClosed)
		case caller.Err() != nil:
			return ended(caller)
		case len(d.infos) > 0 && (enough() || ctx.Err() != nil):
			return nil
		case len(d.infos) == 0 && d.refused != nil && (d.round > foreignRounds || ctx.Err() != nil):
			return d.refused
		case errors.Is(err, events.ErrRefused), ctx.Err() != nil && err != nil:
			return err
		case ctx.Err() != nil:
			return fmt.Errorf("%w from any node within %v%s: is the cluster up?",
				events.ErrUnreachable, within, c.below())
		}
	}
}

// discoverOnce asks once, and takes the whole pause where not enough is heard: who is
// not up now may be in a moment.
func (c *Client) discoverOnce(ctx context.Context, d *discovery, pause time.Duration, enough func() bool) error {
	ctx, stop := context.WithTimeout(ctx, pause)
	defer stop()
	d.asked = time.Now()
	_, err := c.transport.Ask(ctx, "", message(events.OpInfo, nil), func(reply []byte) bool {
		d.take(reply)
		return len(d.infos) > 0 && enough()
	})
	if !errors.Is(err, events.ErrRefused) && (len(d.infos) == 0 || !enough()) {
		<-ctx.Done()
	}
	return err
}

// below names the subjects on which nobody answers, where they are not the usual
// ones.
func (c *Client) below() string {
	bus := busOf(c.transport)
	if bus == nil || bus.subjects == events.NewSubjects("") {
		return ""
	}
	return fmt.Sprintf(" on %s", bus.subjects.All())
}
