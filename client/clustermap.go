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

// prepareRetry corrects the cause of a refusal, and reports whether to retry. A time reported by a node adjusts only
// the clock of this request; see adoptClock.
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

// suggestsStaleMap reports whether a node uses another map or no node answered. In both cases an outdated map may be
// the reason why the owners did not answer.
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

// adoptClock adjusts the client's clock to that of a request that succeeded. Waiting for success keeps a forged
// refusal from affecting more than one request.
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

// invalidateMap drops m from the cache, so that the next request fetches the map again.
func (c *Client) invalidateMap(m *placement.Map) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.m == m {
		c.m, c.stale = nil, true
	}
}

// Map returns the cluster map. The client caches it until a node reports a different one. Map returns
// [events.ErrWrongCluster] if the nodes do not belong to [Options.Cluster].
func (c *Client) Map(ctx context.Context) (*placement.Map, error) {
	m, err := c.currentMap(ctx)
	return m, withContextErr(ctx, err)
}

// currentMap is like Map, but leaves it to the caller to add the error of ctx.
func (c *Client) currentMap(ctx context.Context) (*placement.Map, error) {
	if ctx.Err() != nil {
		return nil, c.noAnswerError()
	}
	if m, _ := c.cachedMap(); m != nil {
		return m, nil
	}
	fetched := c.mapFetch.DoChan("map", func() (any, error) { return c.fetchMap() })
	select {
	case r := <-fetched:
		m, _ := r.Val.(*placement.Map)
		return m, r.Err
	case <-ctx.Done():
		return nil, c.noAnswerError()
	}
}

func (c *Client) noAnswerError() error {
	return fmt.Errorf("%w from any node%s: %w", events.ErrUnreachable, c.subjectHint(), clusterDownError{})
}

// clusterDownError ends the error of a request that no node answered. The CLI detects it by its ClusterDown method.
type clusterDownError struct{}

func (clusterDownError) Error() string     { return "is the cluster up?" }
func (clusterDownError) ClusterDown() bool { return true }

func (c *Client) cachedMap() (m *placement.Map, stale bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.m, c.stale
}

// fetchMap accepts the map of the first two nodes that agree. If a node is known to hold another map, it waits for all
// nodes that are up. A single message never decides.
func (c *Client) fetchMap() (*placement.Map, error) {
	timeout := c.timeout
	_, stale := c.cachedMap()
	if stale {
		timeout /= 4
	}
	d := c.newDiscovery()
	enough := func() bool {
		if stale {
			return len(d.infos) >= len(d.newest().Cluster.Nodes)
		}
		return d.round > 0 || d.agreed()
	}
	until := time.Now().Add(timeout)
	for left := timeout; ; left = time.Until(until) {
		if err := c.discover(c.ctx, d, left, enough); err != nil {
			return nil, err
		}
		if m, err := c.adoptMap(c.ctx, d); m != nil || err != nil {
			return m, err
		}
		if time.Until(until) <= 0 {
			return nil, fmt.Errorf("%w: no node confirmed the cluster map that it had announced", events.ErrUnreachable)
		}
	}
}

// adoptMap adopts the newest map in d that two nodes report, or that its only reporter confirms when addressed by
// name. It discards unconfirmed reports, and returns nil if none is left. An error means that the client lacks
// permission to address a node.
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

// setMap makes m the current map.
func (c *Client) setMap(m *placement.Map) {
	if c.onCluster != nil {
		c.onCluster(m.Name())
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.m, c.stale = m, false
}

// confirmMap addresses a node by name, and reports whether it holds the map that was reported for it.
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

// maxClockSkew is how far the client's clock may differ from the nodes' before it is corrected. TTLs are measured by
// the nodes' clocks.
const maxClockSkew = 250 * time.Millisecond

// syncClock corrects the client's clock by the smallest offset observed, if there are at least two and all exceed
// maxClockSkew.
func (c *Client) syncClock(d *discovery) {
	smallest := slices.MinFunc(d.offsets, func(a, b time.Duration) int { return cmp.Compare(a.Abs(), b.Abs()) })
	if len(d.offsets) >= 2 && smallest.Abs() > maxClockSkew {
		c.clock.Sync(c.clock.Now().Add(smallest))
	}
}

// syncExpiryClock sets the client's expiry clock from the nodes'. Older releases report only their wall clock.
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

// expiryNow returns the time on the cluster's expiry clock, since the local clock may be wrong. If no node answers, it
// returns the Unix epoch, so that nothing counts as expired and the next request reports the failure.
func (c *Client) expiryNow(ctx context.Context) time.Time {
	_, _ = c.currentMap(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.expiryClock == nil {
		return time.UnixMilli(0)
	}
	return c.expiryClock.Now()
}

// discovery collects the infos that nodes report about themselves.
type discovery struct {
	client     *Client
	round      int // completed rounds of broadcasts
	roundStart time.Time
	infos      []events.Info
	roundTrips map[string][2]time.Time // per node, the local times of the request and of the answer
	maps       map[events.MapID]*placement.Map
	offsets    []time.Duration // per answer, the node's clock minus the client's
	answered   map[string]bool // nodes that answered in this round
	rejection  error           // why the last invalid info was rejected

	discredited map[claim]bool
}

// claim is a report that a node holds a map.
type claim struct {
	node string
	id   events.MapID
}

func (c *Client) newDiscovery() *discovery {
	return &discovery{client: c, maps: map[events.MapID]*placement.Map{}, answered: map[string]bool{},
		roundTrips: map[string][2]time.Time{}, discredited: map[claim]bool{}}
}

// handleReply records the info in reply, if it is valid.
func (d *discovery) handleReply(reply []byte) {
	info, m, err := parseInfo(reply)
	wanted := d.client.cluster
	switch {
	case err != nil && info.Node == "": // not from a node
	case err != nil:
		d.rejection = err
	case wanted != "" && info.Cluster.Name != wanted:
		d.rejection = fmt.Errorf("%w: the nodes that answer belong to cluster %q, not %q",
			events.ErrWrongCluster, info.Cluster.Name, wanted)
	case !d.answered[info.Node] && !d.discredited[claim{info.Node, info.Map}]: // a node's first answer counts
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

// discredit discards an info that its node did not confirm, and ignores the same claim from now on.
func (d *discovery) discredit(info events.Info) {
	d.discredited[claim{info.Node, info.Map}] = true
	d.infos = slices.DeleteFunc(d.infos, func(i events.Info) bool { return i.Node == info.Node && i.Map == info.Map })
}

// agreed reports whether all answers name the same map, and at least two nodes answered if the cluster has two.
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

// newest returns the info with the newest map.
func (d *discovery) newest() events.Info { return d.candidates()[0] }

// candidates returns the infos sorted by map: the newest first, and then the one that more nodes hold.
func (d *discovery) candidates() []events.Info {
	list := slices.Clone(d.infos)
	slices.SortStableFunc(list, func(a, b events.Info) int {
		return cmp.Or(cmp.Compare(b.Map.Epoch, a.Map.Epoch), cmp.Compare(d.votes(b.Map), d.votes(a.Map)),
			cmp.Compare(a.Map.Hash, b.Map.Hash))
	})
	return list
}

// firstRetryDelay is the initial pause before an unanswered request for info is repeated. A subscription takes a
// moment to propagate to other servers.
const firstRetryDelay = 50 * time.Millisecond

// foreignRounds is the number of rounds to wait for the right cluster when only nodes of another one answer.
const foreignRounds = 2

// discover broadcasts requests for info until enough returns true or the time is up. It returns
// [events.ErrUnreachable] if no node answers, and [events.ErrWrongCluster] if only nodes of another cluster do.
func (c *Client) discover(ctx context.Context, d *discovery, timeout time.Duration, enough func() bool) error {
	caller := ctx
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for pause := firstRetryDelay; ; pause *= 2 {
		err := c.discoverOnce(ctx, d, pause, enough)
		d.round++
		clear(d.answered)
		// A nearby node that has yet to join answers long before distant members do.
		foreign := d.round > foreignRounds && !errors.Is(d.rejection, events.ErrUnreachable)
		switch {
		case c.ctx.Err() != nil:
			return fmt.Errorf("%w from any node: %w", events.ErrUnreachable, errClosed)
		case caller.Err() != nil:
			return contextErr(caller)
		case len(d.infos) > 0 && (enough() || ctx.Err() != nil):
			return nil
		case len(d.infos) == 0 && d.rejection != nil && (foreign || ctx.Err() != nil):
			return d.rejection
		case errors.Is(err, events.ErrRefused), ctx.Err() != nil && err != nil:
			return err
		case ctx.Err() != nil:
			return fmt.Errorf("%w from any node within %v%s: %w",
				events.ErrUnreachable, timeout, c.subjectHint(), clusterDownError{})
		}
	}
}

// discoverOnce runs one round. If too few nodes answer it waits for the whole pause, because others may be starting.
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

// subjectHint names the client's subjects for an error message, unless they are the default ones.
func (c *Client) subjectHint() string {
	bus := busOf(c.transport)
	if bus == nil || bus.subjects == events.NewSubjects("") {
		return ""
	}
	return fmt.Sprintf(" on %s", bus.subjects.All())
}

// A client learns which nodes are up from their infos when it fetches the map, and then from their heartbeats if it is
// on the bus. That knowledge may be wrong. A node believed down still receives reads, with a shorter timeout, and
// receives a write once a read has shown that it is up.

// downNodeTimeout is how long to wait for a node that is believed down, once all others have answered.
const downNodeTimeout = 50 * time.Millisecond

// livenessTTL returns how long a node counts as up after it has responded over t. There are no heartbeats over TCP.
func livenessTTL(t Transport) time.Duration {
	if _, overTCP := t.(*tcpTransport); overTCP {
		return presence.Ever
	}
	return presence.UpFor(0)
}

// isUp reports whether a node is believed to be up.
func (c *Client) isUp(name string) bool { return c.presence.Up(name, time.Now()) }

// downNodes returns the nodes not to wait for. It omits nodes that are merely slow: requests prefer other nodes, but
// on a busy machine every node is slow at times.
func (c *Client) downNodes() []string {
	return slices.DeleteFunc(c.presence.Down(time.Now()), func(name string) bool {
		return c.router != nil && c.router.isPinging(name) || c.isUp(name) // it may have answered just now
	})
}

// confirmUp is like isUp, but first probes a node that has never responded to this client. It precedes a write, which
// cannot be sent elsewhere afterwards. A new client has heard from only two nodes, and the others may be frozen.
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

// suspect marks nodes as down that have not answered and have also missed a heartbeat. The next write then names
// another coordinator, and the next request for their keys is broadcast.
func (c *Client) suspect(nodes []string, answers []events.Answer) {
	now := time.Now()
	for _, a := range answers {
		if a.Status == events.StatusSilent && slices.Contains(nodes, a.Node) {
			c.presence.Unanswered(a.Node, now.Add(-events.BeatEvery*3/2), now)
		}
	}
}

// trackLiveness initializes the liveness of m's nodes from infos, and subscribes to their heartbeats.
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
	case !b.Filling: // a node that is still filling its store cannot serve
		c.presence.Heard(b.Node, b.Run, b.BeatInterval, time.Now())
	}
}

// reportedDown reports whether a node has not answered, and all nodes that have answered consider it down.
func reportedDown(infos []events.Info, name string) bool {
	return len(infos) > 0 && !slices.ContainsFunc(infos, func(i events.Info) bool {
		return i.Node == name || !slices.Contains(i.Down, name)
	})
}

// probeOwners reads a key whose owners are believed down, before it is written. The outcome has an error if they
// really are down.
func (c *Client) probeOwners(ctx context.Context, m *placement.Map, key []byte) quorum.Outcome {
	o, _ := c.broadcastOnce(ctx, m, events.OpGet, events.Request{Key: key, Head: true}, &options{})
	if !errors.Is(o.Err, events.ErrOwnerOffline) {
		return quorum.Outcome{}
	}
	o.Err = fmt.Errorf("%w; nothing was done", o.Err)
	return o
}
