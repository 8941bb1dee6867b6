package client

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dht/events"
	"dht/events/cutoff"
	"dht/events/link"
	"dht/events/quorum"
	"dht/nodes/placement"
)

// links holds the client's one estimate for its server, and one for each node. Timeouts, hedging, resends and the
// choice of nodes derive from them. It is safe for concurrent use.
type links struct {
	clock   *cutoff.Clock  // the client's own
	server  *link.Estimate // the NATS server, or the entry node of [ConnectTCP]
	uneven  atomic.Bool    // some node is remote or not near, so the order of the owners matters
	slowest atomic.Int64   // the longest timeout that a node's link calls for

	ignoreCutoffs atomic.Bool // some node has described itself as one of release 0.3.0 or earlier

	mu    sync.Mutex // guards peers and their fields
	peers map[string]*peer
}

// peer is what a client knows about the link to one node.
type peer struct {
	estimate link.Estimate
	measured bool
	reported bool      // another node has reported it as far
	remote   bool      // see [events.Beat.Remote]
	outcomes bool      // see [events.Info.Outcomes]
	heard    time.Time // its last heartbeat, info or reply to a ping
	checked  time.Time // when it was last measured or pinged
	pinging  bool      // a request for its info is in flight
}

const (
	// confirmAfter is the pause between measurements of a node that seems far. One slow answer may be due to load.
	confirmAfter = 250 * time.Millisecond
	// remeasureAfter is the age at which the estimate of an owner is renewed, so that a node that has come closer is
	// used again.
	remeasureAfter = 5 * time.Second
	// maxReportedDistance limits what another node's report can add to a timeout.
	maxReportedDistance = 3 * time.Second
)

func newLinks(t Transport) *links {
	l := &links{clock: cutoff.New(), server: &link.Estimate{}, peers: map[string]*peer{}}
	switch t := t.(type) {
	case *busTransport:
		l.server = &t.server.estimate
	case *tcpTransport:
		l.server, l.clock = &t.estimate, t.clock
	}
	return l
}

// peer returns the state of a node. l.mu must be held.
func (l *links) peer(node string) *peer {
	p := l.peers[node]
	if p == nil {
		p = &peer{checked: time.Now()}
		l.peers[node] = p
	}
	return p
}

// of returns the estimate for a node.
func (l *links) of(node string) *link.Estimate {
	l.mu.Lock()
	defer l.mu.Unlock()
	return &l.peer(node).estimate
}

// keep forgets the nodes that are not in m.
func (l *links) keep(m *placement.Map) {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.peers, func(node string, p *peer) bool { return m.Index(node) < 0 && p.estimate.InFlight() == 0 })
	l.summarize()
}

// summarize updates uneven and slowest. l.mu must be held.
func (l *links) summarize() {
	uneven, slowest := false, time.Duration(0)
	for _, p := range l.peers {
		uneven = uneven || p.remote || link.IsFar(p.estimate.Distance(), 0)
		slowest = max(slowest, p.estimate.Timeout(0))
	}
	l.uneven.Store(uneven)
	l.slowest.Store(int64(slowest))
}

// observe records that a node has just answered a request that it answers at once.
func (l *links) observe(node string, sent time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p, now := l.peer(node), time.Now()
	p.estimate.Observe(sent, now)
	p.measured, p.heard, p.checked = true, now, now
	l.summarize()
}

// observeInfo is like observe, and also adopts what the node reports about far nodes that were not measured yet. A new
// client thereby knows which nodes not to wait for, and how long the others may take.
func (l *links) observeInfo(info *events.Info, sent time.Time) {
	l.observe(info.Node, sent)
	l.observeClocks(info)
	l.mu.Lock()
	defer l.mu.Unlock()
	reporter := l.peer(info.Node)
	reporter.remote, reporter.outcomes = info.Remote, info.Outcomes
	for _, far := range info.Far {
		if !slices.ContainsFunc(info.Cluster.Nodes, func(n events.Member) bool { return n.Name == far.Node }) {
			continue
		}
		p := l.peer(far.Node)
		if !p.measured && !p.reported {
			distance := min(max(time.Duration(far.DistanceMS)*time.Millisecond, 0), maxReportedDistance)
			p.estimate.Observe(sent, sent.Add(reporter.estimate.Distance()+distance))
			p.remote = far.Remote
		}
		p.reported = true
	}
	l.summarize()
}

// observeHeartbeat records a heartbeat, and returns the distance of its node.
func (l *links) observeHeartbeat(b *events.Beat) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := l.peers[b.Node]
	if p == nil {
		return l.server.Distance()
	}
	p.heard = time.Now()
	p.estimate.Clock.Observe(b.Clock, l.clock.Now())
	if remote := b.Remote || b.BeatInterval.Duration() > events.BeatEvery; remote != p.remote {
		p.remote = remote
		l.summarize()
	}
	return max(l.server.Distance(), p.estimate.Distance())
}

// longest returns the maximum of f over the links to the server and to nodes.
func (l *links) longest(nodes []string, f func(*link.Estimate) time.Duration) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	d := f(l.server)
	for _, node := range nodes {
		if p := l.peers[node]; p != nil {
			d = max(d, f(&p.estimate))
		}
	}
	return d
}

// hedgeDelay returns how long the slowest of nodes normally takes to answer.
func (l *links) hedgeDelay(nodes ...string) time.Duration {
	return l.longest(nodes, (*link.Estimate).HedgeDelay)
}

// timeout returns how long the slowest of nodes may stay silent. It is base on fast links.
func (l *links) timeout(base time.Duration, nodes ...string) time.Duration {
	return l.longest(nodes, func(e *link.Estimate) time.Duration { return e.Timeout(base) })
}

// clusterTimeout is like timeout for work that may involve any node.
func (l *links) clusterTimeout(base time.Duration) time.Duration {
	return max(l.server.Timeout(base), time.Duration(l.slowest.Load()))
}

// addInFlight counts a long reply that one of nodes has announced.
func (l *links) addInFlight(nodes []string, bytes int) {
	for i := 0; bytes != 0 && i < len(nodes); i++ {
		l.of(nodes[i]).AddInFlight(bytes)
	}
}

// inFlight returns the largest amount of long messages in transit to or from one of nodes.
func (l *links) inFlight(nodes []string) (bytes int) {
	for _, node := range nodes {
		bytes = max(bytes, l.of(node).InFlight())
	}
	return bytes
}

// heard returns the time since which all of nodes have shown that they are alive.
func (l *links) heard(nodes []string) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	earliest := time.Now()
	for _, node := range nodes {
		earliest = earlier(earliest, l.peer(node).heard)
	}
	return earliest
}

// completesRequests reports whether a node is known to support [events.Request.Outcome].
func (l *links) completesRequests(node string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.peer(node).outcomes
}

// isRemote reports whether a node leaves the coordination of writes to others.
func (l *links) isRemote(node string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.peer(node).remote
}

// isFar reports whether node is known to be clearly farther away than reference.
func (l *links) isFar(node string, reference time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := l.peer(node)
	return link.IsFar(p.estimate.SteadyDistance(), reference) ||
		p.reported && link.IsFar(p.estimate.Distance(), reference)
}

// beginPing reports whether a node's estimate is older than maxAge or needs confirmation. If so, the caller must
// ping the node and call endPing.
func (l *links) beginPing(node string, maxAge time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := l.peer(node)
	if !p.reported && link.IsFar(p.estimate.Distance(), p.estimate.SteadyDistance()) {
		maxAge = min(maxAge, confirmAfter)
	}
	if p.pinging || time.Since(p.checked) < maxAge {
		return false
	}
	p.pinging, p.checked = true, time.Now()
	return true
}

func (l *links) endPing(node string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.peer(node).pinging = false
}

// isChanging reports whether the recent round trips of a link are well above its distance.
func isChanging(e *link.Estimate) bool { return link.IsFar(e.RoundTrip(), e.SteadyDistance()) }

// remeasure pings a node in the background, unless its estimate is younger than maxAge.
func (c *Client) remeasure(node string, maxAge time.Duration) {
	if !c.links.beginPing(node, maxAge) {
		return
	}
	started := c.spawn(func() {
		defer c.links.endPing(node)
		if c.router != nil && c.router.pingOverTCP(node) {
			return
		}
		ctx, cancel := context.WithTimeout(c.ctx, c.links.timeout(DefaultTimeout, node))
		defer cancel()
		_, _ = c.requestInfo(ctx, node)
	})
	if !started {
		c.links.endPing(node)
	}
}

// requestInfo sends one request for a node's info, and measures the link by it. The info is nil if ctx ends first.
// It lacks the map and the statistics if the node has the client's map.
func (c *Client) requestInfo(ctx context.Context, node string) (got *events.Info, err error) {
	var query []byte
	if m, _ := c.cachedMap(); m != nil {
		query = fmt.Appendf(nil, `{"x-map":%q,"x-brief":true}`, m.ID())
	}
	sent := time.Now()
	_, err = c.transport.Ask(ctx, node, infoRequest(query), func(reply []byte) bool {
		if info, err := events.DecodeInfo(reply); err == nil && info.Node == node {
			c.links.observeInfo(&info, sent)
			got = &info
		}
		return got != nil
	})
	return got, err
}

// infoRequest returns a request for info that is not resent, so that the time of its answer measures the link.
func infoRequest(query []byte) Message {
	return Message{Op: events.OpInfo, Text: func() []byte { return query }}
}

// nearest returns those of owners that are up, the nearest first.
func (c *Client) nearest(owners []string) []string {
	up := slices.DeleteFunc(slices.Clone(owners), func(node string) bool { return !c.isUp(node) })
	slices.SortStableFunc(up, func(a, b string) int {
		return cmp.Compare(c.links.of(a).Distance(), c.links.of(b).Distance())
	})
	return up
}

// quorumOf returns the nearest owners that are up and suffice for a request. It returns nil if too few are up.
func (c *Client) quorumOf(m *placement.Map, owners []string) []string {
	need, up := len(owners), c.nearest(owners)
	if m.Copies() > 1 {
		need = quorum.Needed(events.LevelQuorum, need)
	}
	if len(up) < need {
		return nil
	}
	return up[:need]
}

// isBeyond reports whether node is far compared with all of near, which must not be empty for that.
func (c *Client) isBeyond(node string, near []string) bool {
	if len(near) == 0 || !c.links.uneven.Load() {
		return false
	}
	reference := time.Duration(0)
	for _, other := range near {
		reference = max(reference, c.links.of(other).Distance())
	}
	return c.links.isFar(node, reference)
}

// rankOwners returns the owners of a key in the order in which to try them. Those that are down come last.
//
// For a write it is the order in which the nodes choose the coordinator: map order, with remote owners behind the
// others. Since that flag may be stale, an owner that is far beyond a quorum counts as remote too. For a read the
// nearest owners come first.
func (c *Client) rankOwners(m *placement.Map, owners []string, write bool) []string {
	if !c.links.uneven.Load() {
		return c.upFirst(owners)
	}
	near := c.quorumOf(m, owners)
	if !write && len(near) > 0 {
		near = near[:1]
	}
	rank := make(map[string]int, len(owners))
	for _, node := range owners {
		c.remeasure(node, remeasureAfter)
		switch {
		case !c.isUp(node):
			rank[node] = 3
		case c.isBeyond(node, near):
			rank[node] = 2
		case c.links.isRemote(node):
			rank[node] = 1
		}
	}
	return slices.SortedStableFunc(slices.Values(owners), func(a, b string) int { return rank[a] - rank[b] })
}

func earlier(t, u time.Time) time.Time {
	if t.Before(u) {
		return t
	}
	return u
}

func later(t, u time.Time) time.Time {
	if t.After(u) {
		return t
	}
	return u
}
