package tcp

import (
	"slices"
	"sync/atomic"
	"time"

	"dht/events"
)

// Heartbeats normally travel over the bus. Over TCP, a node exchanges them only with the peers that are unreachable,
// have been quiet for too long, or are behind. A peer is behind if it uses an older map. A node without a bus, for
// which [Options.Meet] is set, exchanges heartbeats over TCP with all peers.

// connStatus tracks whether a peer is reachable, judging by the connection attempts so far.
type connStatus struct {
	conns      atomic.Int32 // established connections
	failed     atomic.Bool  // the last connection broke, or could not be established
	exchanging atomic.Bool  // a heartbeat or info request is in flight
}

func (l *connStatus) connected() {
	l.conns.Add(1)
	l.failed.Store(false)
}

func (l *connStatus) disconnected() {
	l.conns.Add(-1)
	l.failed.Store(true)
}

// released records the end of a connection that was not needed any more.
func (l *connStatus) released() { l.conns.Add(-1) }

func (l *connStatus) state() events.LinkState {
	switch {
	case l.conns.Load() > 0:
		return events.LinkUp
	case l.failed.Load():
		return events.LinkDown
	}
	return events.LinkIdle
}

const (
	// OpBeat exchanges heartbeats, so that each of two nodes learns that the other is up.
	OpBeat events.Op = "beat"
	// For catchUpPeriod after a map change, peers that are behind are polled every catchUpInterval.
	catchUpInterval = events.BeatEvery / 20
	catchUpPeriod   = 2 * time.Second
	// maxRetriedPeers limits how many unreachable peers are redialed per heartbeat, round-robin. If a hundred nodes
	// start on a busy machine and each dials all the others, none has time to reply and they never connect.
	maxRetriedPeers = 10
	// redialDelay is the pause between a lost connection and the next dial. If the peer's process has exited, its
	// listener is closed by then.
	redialDelay = 100 * time.Millisecond
)

// heartbeatLoop runs a heartbeat round at each interval and after a lost connection, until the pool is canceled. When
// this node adopts a newer map, it notifies all peers immediately.
func (pl *Pool) heartbeatLoop() {
	// A peer gets a heartbeat over TCP once it has been silent for maxSilence. With a bus, maxSilence is one and a half
	// intervals, so the peer must have missed a heartbeat. Without a bus it is half an interval, so each peer gets a
	// heartbeat in nearly every round.
	maxSilence := 3 * pl.node.BeatInterval.Duration() / 2 // heartbeats normally arrive over the bus
	if pl.Meet {
		maxSilence = pl.node.BeatInterval.Duration() / 2
		pl.sendHeartbeats(pl.Others())
	}

	next := time.NewTimer(pl.node.UntilHeartbeat())
	defer next.Stop()
	catchUp := time.NewTicker(catchUpInterval)
	defer catchUp.Stop()

	changed := pl.node.MapChanged()
	until := time.Now() // when catchUp stops

	for {
		select {
		case <-next.C:
			next.Reset(pl.node.UntilHeartbeat())
		case <-changed:
			changed = pl.node.MapChanged()
			until = time.Now().Add(catchUpPeriod)
			catchUp.Reset(catchUpInterval)
			next.Reset(pl.node.UntilHeartbeat())
			pl.sendHeartbeats(pl.Others())
			continue
		case now := <-catchUp.C:
			pl.sendHeartbeats(pl.node.Members().View().Behind)
			if now.After(until) {
				catchUp.Stop()
			}
			continue
		case <-pl.connLost:
			select {
			case <-time.After(redialDelay):
			case <-pl.ctx.Done():
				return
			}
		case <-pl.ctx.Done():
			return
		}

		pl.heartbeatRound(maxSilence)
	}
}

// heartbeatRound exchanges heartbeats with the peers that are unreachable, use an older map, or have sent no heartbeat
// for maxSilence.
func (pl *Pool) heartbeatRound(maxSilence time.Duration) {
	members := pl.node.Members()
	now := pl.node.Clock.Now()

	if pl.Meet { // without a bus, nothing else marks this node as up
		members.Beat(pl.node.Heartbeat(), events.PathTCP, now)
	}
	pl.removeDeparted()

	// The empty path means that a message counts whether it came over the bus or over TCP.
	silent := members.Silent("", now.Add(-maxSilence))
	lost := []*peer(nil)
	for _, name := range pl.Others() {
		switch p := pl.peer(name); {
		case !p.hasAddress(): // requests take the bus
			members.SetDialFailed(name, false, now)
		case p.status.state() == events.LinkDown:
			lost = append(lost, p)
		case slices.Contains(silent, name):
			pl.Beat(name)
		}
	}

	// Dial some of the unreachable peers again; see maxRetriedPeers.
	for i := range min(len(lost), maxRetriedPeers) {
		lost[(pl.nextRetry+i)%len(lost)].sendHeartbeat()
	}
	pl.nextRetry += maxRetriedPeers

	pl.sendHeartbeats(members.View().Behind)
}

func (pl *Pool) sendHeartbeats(names []string) {
	for _, name := range names {
		pl.Beat(name)
	}
}

// Beat starts a heartbeat exchange with another node. It reports whether that node has an address to try.
func (pl *Pool) Beat(name string) (tried bool) {
	if !slices.Contains(pl.Others(), name) {
		return false
	}

	p := pl.peer(name)
	tried = p.hasAddress()
	if tried {
		p.sendHeartbeat()
	}
	return tried
}

func (p *peer) sendHeartbeat() {
	p.exchange(OpBeat, p.pool.node.Heartbeat().Message(), p.pool.HandleHeartbeat)
}

// exchange sends a request to the peer and passes a successful reply to handle. It does nothing if another exchange is
// in flight.
func (p *peer) exchange(op events.Op, message []byte, handle func(reply []byte)) {
	if !p.status.exchanging.CompareAndSwap(false, true) {
		return
	}

	sentAt := time.Now()
	connected := p.status.state() == events.LinkUp
	p.send(op, message, func(text []byte, err error) {
		p.status.exchanging.Store(false)
		if err != nil {
			return
		}
		if connected { // otherwise the time includes the dial
			p.pool.node.Members().Link(p.name).Observe(sentAt, time.Now())
		}
		handle(text)
	})
}

// HandleHeartbeat records another node's heartbeat. It requests that node's info, its description of itself, if the
// heartbeat shows a change.
func (pl *Pool) HandleHeartbeat(message []byte) {
	b, err := events.DecodeBeat(message)
	if err != nil || !pl.node.HandleHeartbeat(b, events.PathTCP) {
		return
	}
	if b.Node == pl.node.Name {
		return
	}
	if p := pl.peer(b.Node); p.hasAddress() {
		p.requestInfo()
	}
}

// Greet sends a heartbeat to another node, and then requests its info.
func (pl *Pool) Greet(name string) {
	if p := pl.peer(name); p.hasAddress() {
		p.exchange(OpBeat, pl.node.Heartbeat().Message(), func([]byte) { p.requestInfo() })
	}
}

// requestInfo requests the peer's info, and passes it to the node.
func (p *peer) requestInfo() {
	query := p.pool.node.NewInfoQuery()
	p.exchange(events.OpInfo, query.Message(), func(reply []byte) {
		if info, err := query.DecodeReply(reply); err == nil {
			_ = p.pool.handleInfo(info) // a conflict is reported through Failed
		}
	})
}

// linkStatus describes the link for monitoring.
func (p *peer) linkStatus() events.Link {
	l := events.Link{To: p.name, Path: events.PathTCP, State: p.status.state()}
	if l.State == events.LinkDown {
		p.mu.Lock()
		defer p.mu.Unlock()
		l.Error = p.lastErr
	}
	return l
}

// Links reports the connections to the other nodes.
func (pl *Pool) Links() (links []events.Link) {
	for _, name := range pl.Others() {
		if p := pl.peer(name); p.hasAddress() {
			links = append(links, p.linkStatus())
		}
	}
	return links
}
