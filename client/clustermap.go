package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"dht/events"
	"dht/events/presence"
	"dht/events/quorum"
	"dht/events/uptime"
	"dht/nodes/placement"
)

// prepareRetry takes what a refusal teaches, and reports whether to ask anew. What a node
// says of the time moves the clock of this request alone: see trust.
func (c *Client) prepareRetry(o quorum.Outcome, m *placement.Map, next *options) bool {
	switch {
	case errors.Is(o.Err, events.ErrClockAhead), errors.Is(o.Err, events.ErrLate):
		next.clock = events.NewClock(c.clock.Now)
		return o.Winner.Time != 0 && next.clock.Sync(time.UnixMilli(o.Winner.Time))
	case errors.Is(o.Err, events.ErrSuperseded):
		next.clock = events.NewClock(cmp.Or(next.clock, c.clock).Now)
		return next.clock.Overtake(o.Winner.Version)
	case errors.Is(o.Err, events.ErrStaleMap):
		c.invalidateMap(m)
		return true
	case errors.Is(o.Err, events.ErrOwnerOffline), errors.Is(o.Err, events.ErrUnknown):
		if suggestsStaleMap(o.Answers) {
			c.invalidateMap(m)
		}
		return m.Copies() > 1 && errors.As(o.Err, new(*unreachedError)) // another owner can coordinate
	}
	return false
}

// suggestsStaleMap reports whether nobody answers by a map, or somebody by another one:
// perhaps it is the map that keeps its owners silent.
func suggestsStaleMap(answers []events.Answer) bool {
	all := true
	for _, a := range answers {
		if a.Status == events.StatusStaleMap {
			return true
		}
		all = all && a.Status == events.StatusSilent
	}
	return all
}

// adoptClock takes the time by which a request was stamped and then carried out: that
// a message only says so moves the client's clock no further than that request.
func (c *Client) adoptClock(clock *events.Clock, stamped events.Version) {
	if clock == nil {
		return
	}
	if off := clock.Now().Sub(c.clock.Now()); off.Abs() > maxClockSkew {
		c.clock.Sync(clock.Now())
	}
	if !stamped.IsZero() && stamped.Time().Sub(clock.Now()) < events.MaxAhead {
		c.clock.Overtake(stamped)
	}
}

// invalidateMap forgets a map: what the nodes hold is asked anew.
func (c *Client) invalidateMap(m *placement.Map) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.m == m {
		c.m, c.stale = nil, true
	}
}

// Map is the cluster map that the nodes hold. It is asked for once, and again
// after a node has said that it changed. It is [events.ErrWrongCluster] that they
// are of another cluster than the client's.
func (c *Client) Map(ctx context.Context) (*placement.Map, error) {
	m, err := c.currentMap(ctx)
	return m, withContextErr(ctx, err)
}

// currentMap is Map for those who know why ctx is over.
func (c *Client) currentMap(ctx context.Context) (*placement.Map, error) {
	if ctx.Err() != nil {
		return nil, c.noAnswerError()
	}
	if m, _ := c.cachedMap(); m != nil {
		return m, nil
	}
	asked := c.mapFetch.DoChan("map", func() (any, error) { return c.fetchMap() })
	select {
	case r := <-asked:
		m, _ := r.Val.(*placement.Map)
		return m, r.Err
	case <-ctx.Done():
		return nil, c.noAnswerError()
	}
}

func (c *Client) noAnswerError() error {
	return fmt.Errorf("%w from any node%s: is the cluster up?", events.ErrUnreachable, c.subjectHint())
}

func (c *Client) cachedMap() (m *placement.Map, stale bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.m, c.stale
}

// fetchMap believes the first two nodes that agree; when some node is known to
// hold another map, it hears all that are up. One message never decides.
func (c *Client) fetchMap() (*placement.Map, error) {
	within := c.timeout
	_, stale := c.cachedMap()
	if stale {
		within /= 4
	}
	d := c.newDiscovery()
	enough := func() bool {
		if stale {
			return len(d.infos) >= len(d.newest().Cluster.Nodes)
		}
		return d.round > 0 || d.agreed()
	}
	until := time.Now().Add(within)
	for left := within; ; left = time.Until(until) {
		if err := c.discover(c.ctx, d, left, enough); err != nil {
			return nil, err
		}
		if m, err := c.adoptMap(c.ctx, d); m != nil || err != nil {
			return m, err
		}
		if time.Until(until) <= 0 {
			return nil, fmt.Errorf("%w: nobody who named a cluster map stands by it", events.ErrUnreachable)
		}
	}
}

// adoptMap takes the newest map of those heard for which one node's word does not
// stand alone: else that node has to say it again, asked by its own name. It
// returns nil, and forgets what was heard, when nobody does. An error says that
// the client may not ask a node.
func (c *Client) adoptMap(ctx context.Context, d *discovery) (*placement.Map, error) {
	for _, info := range d.candidates() {
		if d.votes(info.Map) < 2 {
			switch confirmed, err := c.confirmMap(ctx, d, info); {
			case errors.Is(err, events.ErrRefused):
				return nil, err
			case err != nil || !confirmed:
				d.discredit(info)
				continue
			}
		}
		c.syncClock(d)
		c.syncExpiryClock(d)
		m := d.maps[info.Map]
		c.trackLiveness(m, d.infos)
		c.setMap(m)
		return m, nil
	}
	return nil, nil
}

// setMap lets m count from now on.
func (c *Client) setMap(m *placement.Map) {
	if c.onCluster != nil {
		c.onCluster(m.Name())
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.m, c.stale = m, false
}

// confirmMap asks the one node that named a map for it, by the node's own name.
func (c *Client) confirmMap(ctx context.Context, d *discovery, named events.Info) (confirmed bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout/4)
	defer cancel()
	_, err = c.transport.Ask(ctx, named.Node, idempotentMessage(events.OpInfo, nil), func(reply []byte) bool {
		info, m, err := parseInfo(reply)
		if err != nil || info.Node != named.Node {
			return false
		}
		confirmed = info.Map == named.Map
		d.record(info, m)
		return true
	})
	return confirmed, err
}

// maxClockSkew is how far a client's clock may be off before it takes a node's: a
// value's time to live counts by the nodes' clocks.
const maxClockSkew = 250 * time.Millisecond

// syncClock takes the nodes' time when this clock is far off by more than one
// message, by as little as any of them says.
func (c *Client) syncClock(d *discovery) {
	least := slices.MinFunc(d.offsets, func(a, b time.Duration) int { return cmp.Compare(a.Abs(), b.Abs()) })
	if len(d.offsets) >= 2 && least.Abs() > maxClockSkew {
		c.clock.Sync(c.clock.Now().Add(least))
	}
}

// syncExpiryClock takes the date by which the nodes let values end. Nodes of earlier versions go by their clocks.
func (c *Client) syncExpiryClock(d *discovery) {
	dates := make([]time.Time, len(d.infos))
	for i := range d.infos {
		info := &d.infos[i]
		dates[i] = time.UnixMilli(cmp.Or(info.Date, info.Time)).Add(time.Since(d.roundTrips[info.Node][1]))
	}
	calendar := events.NewCalendarWithSleep(time.Now, uptime.New().Slept)
	calendar.Begin(dates, time.Time{})
	c.mu.Lock()
	defer c.mu.Unlock()
	c.expiryClock = calendar
}

// expiryNow is the time by which values end in the cluster: this machine's clock may be wrong. If no node answers it is
// 1970, so that nothing counts as ended and the next request reports the failure.
func (c *Client) expiryNow(ctx context.Context) time.Time {
	_, _ = c.currentMap(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.expiryClock == nil {
		return time.UnixMilli(0)
	}
	return c.expiryClock.Now()
}

// discovery is what nodes say of themselves, as far as it was heard.
type discovery struct {
	client     *Client
	round      int       // how often all were asked, and the wait was over
	roundStart time.Time // when the last round began
	infos      []events.Info
	roundTrips map[string][2]time.Time // by this machine's clock: when each node was asked for its info, and heard
	maps       map[events.MapID]*placement.Map
	offsets    []time.Duration // of the nodes' clocks from this one's, of each message
	answered   map[string]bool // nodes heard in this round
	rejection  error           // why the last message that was no info of the cluster does not count

	discredited map[claim]bool
}

// claim is that a node holds a map.
type claim struct {
	node string
	id   events.MapID
}

func (c *Client) newDiscovery() *discovery {
	return &discovery{client: c, maps: map[events.MapID]*placement.Map{}, answered: map[string]bool{},
		roundTrips: map[string][2]time.Time{}, discredited: map[claim]bool{}}
}

// handleReply takes one reply.
func (d *discovery) handleReply(reply []byte) {
	info, m, err := parseInfo(reply)
	wanted := d.client.cluster
	switch {
	case err != nil && info.Node == "": // somebody else's
	case err != nil:
		d.rejection = err
	case wanted != "" && info.Cluster.Name != wanted:
		d.rejection = fmt.Errorf("%w: the nodes that answer are of cluster %q, not of %q",
			events.ErrWrongCluster, info.Cluster.Name, wanted)
	case !d.answered[info.Node] && !d.discredited[claim{info.Node, info.Map}]: // the first word of a node counts
		d.record(info, m)
	}
}

func (d *discovery) record(info events.Info, m *placement.Map) {
	d.answered[info.Node] = true
	d.roundTrips[info.Node] = [2]time.Time{d.roundStart, time.Now()}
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

// discredit forgets what was said in a node's name, and not by the node.
func (d *discovery) discredit(said events.Info) {
	d.discredited[claim{said.Node, said.Map}] = true
	d.infos = slices.DeleteFunc(d.infos, func(i events.Info) bool { return i.Node == said.Node && i.Map == said.Map })
}

// agreed reports whether all who were heard name one map, and not one alone where
// there are more.
func (d *discovery) agreed() bool {
	return len(d.maps) == 1 && len(d.infos) >= min(2, len(d.infos[0].Cluster.Nodes))
}

func (d *discovery) votes(id events.MapID) (n int) {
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
		return cmp.Or(cmp.Compare(b.Map.Epoch, a.Map.Epoch), cmp.Compare(d.votes(b.Map), d.votes(a.Map)),
			cmp.Compare(a.Map.Hash, b.Map.Hash))
	})
	return list
}

// firstRetryDelay is the first pause after which nodes that were not heard are asked
// again: interest in a subject takes a moment to reach the other servers.
const firstRetryDelay = 50 * time.Millisecond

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
	for pause := firstRetryDelay; ; pause *= 2 {
		err := c.discoverOnce(ctx, d, pause, enough)
		d.round++
		clear(d.answered)
		switch {
		case c.ctx.Err() != nil:
			return fmt.Errorf("%w from any node: %w", events.ErrUnreachable, errClosed)
		case caller.Err() != nil:
			return contextErr(caller)
		case len(d.infos) > 0 && (enough() || ctx.Err() != nil):
			return nil
		case len(d.infos) == 0 && d.rejection != nil && (d.round > foreignRounds || ctx.Err() != nil):
			return d.rejection
		case errors.Is(err, events.ErrRefused), ctx.Err() != nil && err != nil:
			return err
		case ctx.Err() != nil:
			return fmt.Errorf("%w from any node within %v%s: is the cluster up?",
				events.ErrUnreachable, within, c.subjectHint())
		}
	}
}

// discoverOnce asks once, and takes the whole pause where not enough is heard: who is
// not up now may be in a moment.
func (c *Client) discoverOnce(ctx context.Context, d *discovery, pause time.Duration, enough func() bool) error {
	ctx, stop := context.WithTimeout(ctx, pause)
	defer stop()
	d.roundStart = time.Now()
	_, err := c.transport.Ask(ctx, "", idempotentMessage(events.OpInfo, nil), func(reply []byte) bool {
		d.handleReply(reply)
		return len(d.infos) > 0 && enough()
	})
	if !errors.Is(err, events.ErrRefused) && (len(d.infos) == 0 || !enough()) {
		<-ctx.Done()
	}
	return err
}

// subjectHint names the subjects on which nobody answers, where they are not the usual
// ones.
func (c *Client) subjectHint() string {
	bus := busOf(c.transport)
	if bus == nil || bus.subjects == events.NewSubjects("") {
		return ""
	}
	return fmt.Sprintf(" on %s", bus.subjects.All())
}

// Who is up a client knows from what nodes say of each other when it learns the map,
// and from then on from their beats, where it is on the bus. That may be wrong: who is
// held for down is asked to read all the same, and has only less time to answer. What he
// is to write he is sent when that shows that he is there.

// downNodeTimeout is how long a node may take to answer that is held for down, when all others
// have answered.
const downNodeTimeout = 50 * time.Millisecond

// livenessTTL is for how long a node counts as up that was heard by way of t: over TCP there are no beats.
func livenessTTL(t Transport) time.Duration {
	if _, overTCP := t.(*tcpTransport); overTCP {
		return presence.Ever
	}
	return presence.UpFor(0)
}

// isUp reports whether a node is up, as far as this client has heard.
func (c *Client) isUp(name string) bool { return c.presence.Up(name, time.Now()) }

// downNodes lists the nodes that are not waited for. One that is only late is none of them: others are asked first, but on
// a busy machine all nodes are late now and then.
func (c *Client) downNodes() []string {
	return slices.DeleteFunc(c.presence.Down(time.Now()), func(name string) bool {
		return c.router != nil && c.router.isPinging(name) || c.isUp(name) // it may have answered just now
	})
}

// confirmUp is up for who is about to send a write, which cannot be sent again. A new client has heard two nodes only,
// and the others may be frozen: it asks such a node first.
func (c *Client) confirmUp(ctx context.Context, name string) bool {
	if !c.isUp(name) || c.noHeartbeats || c.presence.WasHeard(name) {
		return c.isUp(name)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*hedgeDelay)
	defer cancel()
	_, _ = c.transport.Ask(ctx, name, idempotentMessage(events.OpInfo, nil), func(reply []byte) bool {
		info, err := events.DecodeInfo(reply)
		if err != nil || info.Node != name {
			return false
		}
		c.handleInfo(&info, time.Now())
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

// trackLiveness takes what the nodes of m say of themselves and of the others, and their beats
// from now on.
func (c *Client) trackLiveness(m *placement.Map, infos []events.Info) {
	now := time.Now()
	c.presence.SetNames(m.Names(nil))
	for i := range infos {
		c.handleInfo(&infos[i], now)
	}
	for _, name := range m.Names(nil) {
		if reportedDown(infos, name) {
			c.presence.Gone(name, now, now)
		}
	}
	if c.router != nil {
		c.router.update(infos)
	}
	if bus := busOf(c.transport); bus != nil && !c.noHeartbeats {
		bus.subscribeHeartbeats(c.handleHeartbeat)
	}
}

func (c *Client) handleInfo(info *events.Info, now time.Time) {
	if info.Filling {
		c.presence.Gone(info.Node, now, now)
		return
	}
	c.presence.Heard(info.Node, info.ID, info.BeatInterval, now)
}

func (c *Client) handleHeartbeat(b events.Beat) {
	switch {
	case b.Going:
		c.presence.Going(b.Node, b.Run, time.Now())
	case !b.Filling: // else it is asked in vain
		c.presence.Heard(b.Node, b.Run, b.BeatInterval, time.Now())
	}
}

// reportedDown reports whether a node has not answered, and all who have hold it for down.
func reportedDown(infos []events.Info, name string) bool {
	return len(infos) > 0 && !slices.ContainsFunc(infos, func(i events.Info) bool {
		return i.Node == name || !slices.Contains(i.Down, name)
	})
}

// probeOwners asks for a key whose owners are held for down, before it is written to: that
// changes nothing, and shows whether they are there after all. Its error says that they
// are not.
func (c *Client) probeOwners(ctx context.Context, m *placement.Map, key []byte) quorum.Outcome {
	o, _ := c.broadcastOnce(ctx, m, events.OpGet, events.Request{Key: key, Head: true}, &options{})
	if !errors.Is(o.Err, events.ErrOwnerOffline) {
		return quorum.Outcome{}
	}
	o.Err = fmt.Errorf("%w; nothing was done", o.Err)
	return o
}
