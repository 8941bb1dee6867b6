package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/events/presence"
	"dht/events/quorum"
	"dht/nodes/placement"
)

// Who is up a client knows from what nodes say of each other when it learns the map,
// and from then on from their beats, where it is on the bus. That may be wrong: who is
// held for down is asked to read all the same, and has only less time to answer. What he
// is to write he is sent when that shows that he is there.

// downFor is how long a node may take to answer that is held for down, when all others
// have answered.
const downFor = 50 * time.Millisecond

// livenessTTL is for how long a node counts as up that was heard by way of t: over TCP there are no beats.
func livenessTTL(t Transport) time.Duration {
	if _, overTCP := t.(*tcpTransport); overTCP {
		return presence.Ever
	}
	return presence.UpFor(0)
}

// up reports whether a node is up, as far as this client has heard.
func (c *Client) up(name string) bool { return c.presence.Up(name, time.Now()) }

// down lists the nodes that are not waited for. One that is only late is none of them: others are asked first, but on
// a busy machine all nodes are late now and then.
func (c *Client) down() []string {
	return slices.DeleteFunc(c.presence.Down(time.Now()), func(name string) bool {
		return c.router != nil && c.router.doubts(name) || c.up(name) // it may have answered just now
	})
}

// isThere is up for who is about to send a write, which cannot be sent again. A new client has heard two nodes only,
// and the others may be frozen: it asks such a node first.
func (c *Client) isThere(ctx context.Context, name string) bool {
	if !c.up(name) || c.noBeats || c.presence.WasHeard(name) {
		return c.up(name)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*silentAfter)
	defer cancel()
	_, _ = c.transport.Ask(ctx, name, message(events.OpInfo, nil), func(reply []byte) bool {
		info, err := events.DecodeInfo(reply)
		if err != nil || info.Node != name {
			return false
		}
		c.hearInfo(&info, time.Now())
		return true
	})
	return c.presence.WasHeard(name)
}

// suspect holds those nodes for down that have not answered and whose last beat is missing, too:
// the next write names another coordinator, the next request for their keys goes to all.
func (c *Client) suspect(nodes []string, answers []events.Answer) {
	now := time.Now()
	for _, a := range answers {
		if a.Status == events.StatusSilent && slices.Contains(nodes, a.Node) {
			c.presence.Unanswered(a.Node, now.Add(-events.BeatEvery*3/2), now)
		}
	}
}

// hearAll takes what the nodes of m say of themselves and of the others, and their beats
// from now on.
func (c *Client) hearAll(m *placement.Map, infos []events.Info) {
	now := time.Now()
	c.presence.SetNames(m.Names(nil))
	for i := range infos {
		c.hearInfo(&infos[i], now)
	}
	for _, name := range m.Names(nil) {
		if heldForDown(infos, name) {
			c.presence.Gone(name, now, now)
		}
	}
	if c.router != nil {
		c.router.hear(infos)
	}
	if bus := busOf(c.transport); bus != nil && !c.noBeats {
		bus.hearBeats(c.hearBeat)
	}
}

func (c *Client) hearInfo(info *events.Info, now time.Time) {
	if info.Filling {
		c.presence.Gone(info.Node, now, now)
		return
	}
	c.presence.Heard(info.Node, info.ID, info.BeatInterval, now)
}

func (c *Client) hearBeat(b events.Beat) {
	switch {
	case b.Going:
		c.presence.Going(b.Node, b.Run, time.Now())
	case !b.Filling: // else it is asked in vain
		c.presence.Heard(b.Node, b.Run, b.BeatInterval, time.Now())
	}
}

// heldForDown reports whether a node has not answered, and all who have hold it for down.
func heldForDown(infos []events.Info, name string) bool {
	return len(infos) > 0 && !slices.ContainsFunc(infos, func(i events.Info) bool {
		return i.Node == name || !slices.Contains(i.Down, name)
	})
}

// offline asks for a key whose owners are held for down, before it is written to: that
// changes nothing, and shows whether they are there after all. Its error says that they
// are not.
func (c *Client) offline(ctx context.Context, m *placement.Map, key []byte) quorum.Outcome {
	o, _ := c.ask(ctx, m, events.OpGet, events.Request{Key: key, Head: true}, &options{})
	if !errors.Is(o.Err, events.ErrOwnerOffline) {
		return quorum.Outcome{}
	}
	o.Err = fmt.Errorf("%w; nothing was done", o.Err)
	return o
}

// hearBeats calls take with the beats of all nodes until the transport is closed. Only
// the first call counts. Who may not hear them holds all nodes for up.
func (t *busTransport) hearBeats(take func(events.Beat)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.beats != nil {
		return
	}
	t.beats, _ = t.conn.Subscribe(t.subjects.Beats(), func(m *nats.Msg) {
		if b, err := events.DecodeBeat(m.Data); err == nil && m.Subject == t.subjects.Beat(b.Node) {
			take(b)
		}
	})
}
