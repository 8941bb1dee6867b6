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
	// opBeat exchanges beats: each of the two hears that the other is up.
	opBeat events.Op = "beat"
	// soon is how often others are asked, for a while, whether they follow a newer map.
	soon    = events.BeatEvery / 20
	soonFor = 2 * time.Second
	// maxTried is how many lost peers are tried at each beat, in turn. Where a hundred nodes start on a busy
	// machine and each tries all others, none has time to answer, and they never meet.
	maxTried = 10
	// dead is how soon nobody listens any more where a process has ended.
	dead = 100 * time.Millisecond
)

// follow looks after the peers: at each beat it exchanges beats with those who were not
// heard otherwise, as without a bus nobody is, and with those that were lost. When this node
// follows a newer map they hear of that at once.
func (s *Server) follow() {
	silent := 3 * s.node.BeatInterval.Duration() / 2 // they are heard over the bus
	if s.Meet {
		silent = s.node.BeatInterval.Duration() / 2
		s.beatAll(s.others())
	}
	again := time.NewTimer(s.node.UntilHeartbeat())
	defer again.Stop()
	look := time.NewTicker(soon) // for who is behind
	defer look.Stop()
	changed, until := s.node.MapChanged(), time.Now()
	for {
		select {
		case <-again.C:
			again.Reset(s.node.UntilHeartbeat())
		case <-changed:
			changed, until = s.node.MapChanged(), time.Now().Add(soonFor)
			look.Reset(soon)
			again.Reset(s.node.UntilHeartbeat())
			s.beatAll(s.others())
			continue
		case now := <-look.C:
			if s.beatAll(s.node.Members().View().Behind); now.After(until) {
				look.Stop()
			}
			continue
		case <-s.lost:
			select {
			case <-time.After(dead):
			case <-s.ctx.Done():
				return
			}
		case <-s.ctx.Done():
			return
		}
		s.beat(silent)
	}
}

// beat exchanges beats with the peers that are lost, or were silent for so long.
func (s *Server) beat(silent time.Duration) {
	members, now := s.node.Members(), s.node.Clock.Now()
	if s.Meet { // nothing else shows that this node listens
		members.Beat(s.node.Heartbeat(), events.PathTCP, now)
	}
	s.forget()
	names, lost := members.Silent("", now.Add(-silent)), []*peer(nil)
	for _, name := range s.others() {
		switch p := s.peer(name); {
		case p.link.state() == events.LinkDown:
			lost = append(lost, p)
		case slices.Contains(names, name):
			s.Beat(name)
		}
	}
	for i := range min(len(lost), maxTried) {
		lost[(s.turn+i)%len(lost)].beat()
	}
	s.turn += maxTried
	s.beatAll(members.View().Behind)
}

func (s *Server) beatAll(names []string) {
	for _, name := range names {
		s.Beat(name)
	}
}

// Beat exchanges beats with another node, soon. It reports whether there is an address to try.
func (s *Server) Beat(name string) (tried bool) {
	if !slices.Contains(s.others(), name) {
		return false
	}
	p := s.peer(name)
	if tried = p.listens(); tried {
		p.beat()
	}
	return tried
}

func (p *peer) beat() { p.exchange(opBeat, p.server.node.Heartbeat().Message(), p.server.hearBeat) }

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

// hearBeat takes another node's beat, and asks that node itself for what is new.
func (s *Server) hearBeat(message []byte) {
	b, err := events.DecodeBeat(message)
	if err != nil || !s.node.HandleHeartbeat(b, events.PathTCP) {
		return
	}
	if b.Node == s.node.Name {
		return
	}
	if p := s.peer(b.Node); p.listens() {
		asked := time.Now()
		p.exchange(events.OpInfo, nil, func(reply []byte) {
			if info, err := events.DecodeInfo(reply); err == nil {
				s.node.Members().RoundTrip(info.Node, time.Since(asked))
				_ = s.heard(info) // that it cannot stay is delivered by Failed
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
func (s *Server) Links() (links []events.Link) {
	for _, name := range s.others() {
		if p := s.peer(name); p.listens() {
			links = append(links, p.report())
		}
	}
	return links
}
