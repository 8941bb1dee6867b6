package tcp

import (
	"slices"
	"sync/atomic"
	"time"

	"dht/events"
)

// link says whether a peer can be reached, as far as anybody has tried.
type link struct {
	conns      atomic.Int32 // that are connected
	failed     atomic.Bool  // the last one ended, or never began
	exchanging atomic.Bool  // a beat or an info is under way
}

func (l *link) connected() {
	l.conns.Add(1)
	l.failed.Store(false)
}

func (l *link) disconnected() {
	l.conns.Add(-1)
	l.failed.Store(true)
}

func (l *link) state() events.LinkState {
	switch {
	case l.conns.Load() > 0:
		return events.LinkUp
	case l.failed.Load():
		return events.LinkDown
	}
	return events.LinkIdle
}

const (
	// OpBeat exchanges beats: each of the two hears that the other is up.
	OpBeat events.Op = "beat"
	// catchUpInterval is how often others are asked, for a while, whether they follow a newer map.
	catchUpInterval = events.BeatEvery / 20
	catchUpPeriod   = 2 * time.Second
	// maxRetriedPeers is how many lost peers are tried at each beat, in turn. Where a hundred nodes start on a busy
	// machine and each tries all others, none has time to answer, and they never meet.
	maxRetriedPeers = 10
	// redialDelay is how soon nobody listens any more where a process has ended.
	redialDelay = 100 * time.Millisecond
)

// heartbeatLoop looks after the peers: at each beat it exchanges beats with those who were not
// heard otherwise, as without a bus nobody is, and with those that were lost. When this node
// follows a newer map they hear of that at once.
func (pl *Pool) heartbeatLoop() {
	maxSilence := 3 * pl.node.BeatInterval.Duration() / 2 // they are heard over the bus
	if pl.Meet {
		maxSilence = pl.node.BeatInterval.Duration() / 2
		pl.sendHeartbeats(pl.Others())
	}
	next := time.NewTimer(pl.node.UntilHeartbeat())
	defer next.Stop()
	catchUp := time.NewTicker(catchUpInterval) // for who is behind
	defer catchUp.Stop()
	changed, until := pl.node.MapChanged(), time.Now()
	for {
		select {
		case <-next.C:
			next.Reset(pl.node.UntilHeartbeat())
		case <-changed:
			changed, until = pl.node.MapChanged(), time.Now().Add(catchUpPeriod)
			catchUp.Reset(catchUpInterval)
			next.Reset(pl.node.UntilHeartbeat())
			pl.sendHeartbeats(pl.Others())
			continue
		case now := <-catchUp.C:
			if pl.sendHeartbeats(pl.node.Members().View().Behind); now.After(until) {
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

// heartbeatRound exchanges beats with the peers that are lost, or were silent for so long.
func (pl *Pool) heartbeatRound(maxSilence time.Duration) {
	members, now := pl.node.Members(), pl.node.Clock.Now()
	if pl.Meet { // nothing else shows that this node listens
		members.Beat(pl.node.Heartbeat(), events.PathTCP, now)
	}
	pl.removeDeparted()
	silent, lost := members.Silent("", now.Add(-maxSilence)), []*peer(nil)
	for _, name := range pl.Others() {
		switch p := pl.peer(name); {
		case p.link.state() == events.LinkDown:
			lost = append(lost, p)
		case slices.Contains(silent, name):
			pl.Beat(name)
		}
	}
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

// Beat exchanges beats with another node, soon. It reports whether there is an address to try.
func (pl *Pool) Beat(name string) (tried bool) {
	if !slices.Contains(pl.Others(), name) {
		return false
	}
	p := pl.peer(name)
	if tried = p.hasAddress(); tried {
		p.sendHeartbeat()
	}
	return tried
}

func (p *peer) sendHeartbeat() {
	p.exchange(OpBeat, p.pool.node.Heartbeat().Message(), p.pool.HandleHeartbeat)
}

// exchange asks the peer something about itself, unless that is under way.
func (p *peer) exchange(op events.Op, message []byte, handle func(reply []byte)) {
	if !p.link.exchanging.CompareAndSwap(false, true) {
		return
	}
	p.send(op, message, 0, func(text []byte, err error) {
		p.link.exchanging.Store(false)
		if err == nil {
			handle(text)
		}
	})
}

// HandleHeartbeat takes another node's beat, and asks that node itself for what is new.
func (pl *Pool) HandleHeartbeat(message []byte) {
	b, err := events.DecodeBeat(message)
	if err != nil || !pl.node.HandleHeartbeat(b, events.PathTCP) {
		return
	}
	if b.Node == pl.node.Name {
		return
	}
	if p := pl.peer(b.Node); p.hasAddress() {
		sentAt := time.Now()
		p.exchange(events.OpInfo, nil, func(reply []byte) {
			if info, err := events.DecodeInfo(reply); err == nil {
				pl.node.Members().RoundTrip(info.Node, time.Since(sentAt))
				_ = pl.handleInfo(info) // that it cannot stay is delivered by Failed
			}
		})
	}
}

// linkStatus is the link as others see it.
func (p *peer) linkStatus() events.Link {
	l := events.Link{To: p.name, Path: events.PathTCP, State: p.link.state()}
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
