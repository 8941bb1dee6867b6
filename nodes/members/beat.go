package members

import (
	"time"

	"dht/events"
)

// Up reports whether a node of the map can be asked: this one, or one that was heard
// by any path lately. It is cheap enough to be asked for every request.
func (t *Table) Up(name string, now time.Time) bool { return t.presence.Up(name, now) }

// Down lists the nodes of the map that cannot, in its order.
func (t *Table) Down(now time.Time) []string { return t.presence.Down(now) }

// Refuses reports whether nobody listened for a node a moment ago: it is down, and can be
// asked at no cost, as it may just have come back.
func (t *Table) Refuses(name string, now time.Time) bool { return t.presence.Refuses(name, now) }

// Gone takes it that a node could not be reached at that time: nobody listens there any
// more, or the way to it is lost. It is down, unless it was heard since.
func (t *Table) Gone(name string, when, now time.Time) { t.presence.Gone(name, when, now) }

// Unanswered takes it that a node has not answered in time what it was asked at that time: it is down until it is
// heard again.
func (t *Table) Unanswered(name string, asked, now time.Time) {
	t.presence.Unanswered(name, asked, now)
}

// Beat takes what a node says at each beat. Anybody can make that up: it only lets a
// member of the map count as up or gone for a while. It reports whether the node itself
// is to be asked, as something is new; or, where it has this node's name, this one.
func (t *Table) Beat(b events.Beat, path events.LinkPath, now time.Time) (ask bool) {
	if b.Node == t.self.Name {
		t.presence.Listen(now)
		return b.Run != t.self.Run
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.knows(b.Node) {
		return false
	}
	m := t.member(b.Node)
	t.hearHolding(b.Node, b.Newest, b.Origin, b.Filling)
	if b.Going {
		t.presence.Going(b.Node, b.Run, now)
		return false
	}
	m.heard[path] = now
	if path == events.PathNATS {
		m.lastBeat = now
	}
	m.clock.set(b.Time, now)
	if b.Run == m.run {
		m.date.hear(b.Run, b.Date, now)
	}
	t.hearState(m, b, now)
	return b.Run != m.run || b.Map != m.held || b.Clean != m.clean
}

// Locate takes where a node says that others reach it, when it was asked itself.
func (t *Table) Locate(info events.Info) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.knows(info.Node) {
		t.member(info.Node).addresses = info.Addresses
	}
}

// Addresses are where a node said last that it is reached.
func (t *Table) Addresses(name string) events.Addresses {
	t.mu.Lock()
	defer t.mu.Unlock()
	if m := t.members[name]; m != nil {
		return m.addresses
	}
	return events.Addresses{}
}
