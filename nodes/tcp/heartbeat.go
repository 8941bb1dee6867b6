package tcp

import (
	"slices"
	"sync/atomic"
	"time"

	"dht/events"
)

// link says whether a peer can be reached, as far as anybody has tried.
type link struct {
	lanes  atomic.Int32 // that are connected
	failed atomic.Bool  // the last one ended, or never began
	asking atomic.Bool  // a beat or an info is under way
}

func (l *link) begin() {
	l.lanes.Add(1)
	l.failed.Store(false)
}

func (l *link) end() {
	l.lanes.Add(-1)
	l.failed.Store(true)
}

func (l *link) state() events.LinkState {
	switch {
	case l.lanes.Load() > 0:
		return events.LinkUp
	case l.failed.Load():
		return events.LinkDown
	}
	return events.LinkIdle
}

const (
	// OpBeat exchanges beats: each of the two hears that the other is up.
	OpBeat events.Op = "beat"
	// soon is how often others are asked, for a while, whether they follow a newer map.
	soon    = events.BeatEvery / 20
	soonFor = 2 * time.Second
	// maxTried is how many lost peers are tried at each beat, in turn. Where a hundred nodes start on a busy
	// machine and each tries all others, none has time to answer, and they never meet.
	maxTried = 10
	// dead is how soon nobody listens any more where a process has ended.
	dead = 100 * time.Millisecond
)

// heartbeatLoop looks after the peers: at each beat it exchanges beats with those who were not
// heard otherwise, as without a bus nobody is, and with those that were lost. When this node
// follows a newer map they hear of that at once.
func (pl *Pool) heartbeatLoop() {
	silent := 3 * pl.node.BeatInterval.Duration() / 2 // they are heard over the bus
	if pl.Meet {
		silent = pl.node.BeatInterval.Duration() / 2
		pl.beatAll(pl.Others())
	}
	again := time.NewTimer(pl.node.UntilHeartbeat())
	defer again.Stop()
	look := time.NewTicker(soon) // for who is behind
	defer look.Stop()
	changed, until := pl.node.MapChanged(), time.Now()
	for {
		select {
		case <-again.C:
			again.Reset(pl.node.UntilHeartbeat())
		case <-changed:
			changed, until = pl.node.MapChanged(), time.Now().Add(soonFor)
			look.Reset(soon)
			again.Reset(pl.node.UntilHeartbeat())
			pl.beatAll(pl.Others())
			continue
		case now := <-look.C:
			if pl.beatAll(pl.node.Members().View().Behind); now.After(until) {
				look.Stop()
			}
			continue
		case <-pl.lost:
			select {
			case <-time.After(dead):
			case <-pl.ctx.Done():
				return
			}
		case <-pl.ctx.Done():
			return
		}
		pl.beat(silent)
	}
}

// beat exchanges beats with the peers that are lost, or were silent for so long.
func (pl *Pool) beat(silent time.Duration) {
	members, now := pl.node.Members(), pl.node.Clock.Now()
	if pl.Meet { // nothing else shows that this node listens
		members.Beat(pl.node.Heartbeat(), events.PathTCP, now)
	}
	pl.forget()
	names, lost := members.Silent("", now.Add(-silent)), []*peer(nil)
	for _, name := range pl.Others() {
		switch p := pl.peer(name); {
		case p.link.state() == events.LinkDown:
			lost = append(lost, p)
		case slices.Contains(names, name):
			pl.Beat(name)
		}
	}
	for i := range min(len(lost), maxTried) {
		lost[(pl.turn+i)%len(lost)].beat()
	}
	pl.turn += maxTried
	pl.beatAll(members.View().Behind)
}

func (pl *Pool) beatAll(names []string) {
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
	if tried = p.listens(); tried {
		p.beat()
	}
	return tried
}

func (p *peer) beat() { p.exchange(OpBeat, p.pool.node.Heartbeat().Message(), p.pool.HandleHeartbeat) }

// exchange asks the peer something about itself, unless that is under way.
func (p *peer) exchange(op events.Op, message []byte, take func(reply []byte)) {
	if !p.link.asking.CompareAndSwap(false, true) {
		return
	}
	p.send(op, message, 0, func(text []byte, err error) {
		p.link.asking.Store(false)
		if err == nil {
			take(text)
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
	if p := pl.peer(b.Node); p.listens() {
		asked := time.Now()
		p.exchange(events.OpInfo, nil, func(reply []byte) {
			if info, err := events.DecodeInfo(reply); err == nil {
				pl.node.Members().RoundTrip(info.Node, time.Since(asked))
				_ = pl.handleInfo(info) // that it cannot stay is delivered by Failed
			}
		})
	}
}

// report is the link as others see it.
func (p *peer) report() events.Link {
	l := events.Link{To: p.name, Path: events.PathTCP, State: p.link.state()}
	if l.State == events.LinkDown {
		p.mu.Lock()
		defer p.mu.Unlock()
		l.Error = p.why
	}
	return l
}

// Links reports the connections to the other nodes.
func (pl *Pool) Links() (links []events.Link) {
	for _, name := range pl.Others() {
		if p := pl.peer(name); p.listens() {
			links = append(links, p.report())
		}
	}
	return links
}
