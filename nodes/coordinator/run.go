package coordinator

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"dht/events"
	"dht/events/quorum"
	"dht/nodes"
	"dht/nodes/placement"
)

// proposal is one write of a key that is under way: that of one request, or of several that
// are folded into one. It is guarded by its register's mutex.
type proposal struct {
	register *register
	m        *placement.Map
	owners   []string
	moved    bool // owners by an earlier map have to be heard, too
	need     int  // of them must agree
	requests []*request
	until    time.Time
	write    *quorum.Write

	present  attempt   // what the owners are to store
	attempts []attempt // of them those that may stand
	next     events.Version
	mayStore int  // accept requests that were sent, less those that a read-only owner has refused
	whole    bool // the value that stands is wanted, of every owner

	ask   *ask // yet to be sent
	asked ask  // in the present phase
	times int  // it was sent
	lost  int  // rounds
	turn  int  // counts what is waited for
	stop  func() bool

	finished bool // the present record stands
	over     bool
}

// attempt is a record, and what it means to the requests that it stands.
type attempt struct {
	record  events.Record
	answers []events.Answer
	write   events.Version // see [origin]; zero: a client writes the record now
}

// newRun begins the write of requests, which are of one level.
func newRun(g *register, requests []*request) *proposal {
	c := g.rounds
	r := &proposal{register: g, requests: requests, until: requests[len(requests)-1].until, write: &quorum.Write{},
		stop: func() bool { return false }}
	r.follow()
	last := g.lead
	g.lead = preparedBallot{}
	switch {
	case !slices.ContainsFunc(requests, func(q *request) bool { return !q.reads() }):
		r.read()
	case last.by == r.m.ID() && last.isFresh(c.Node.ExpiryNow()) && (!last.head || r.blind()) &&
		last.stamp == c.Node.Promised(g.key) && r.reaches() && r.evaluate(last.record, last.stamp):
		r.next = c.Node.Clock.Next()
		r.accept(last.stamp, true)
	default:
		r.prepare()
	}
	return r
}

// follow lets the write go by the map that is in force now, unless it does.
func (r *proposal) follow() {
	c := r.register.rounds
	view := c.Node.Members().View()
	if r.m != nil && r.m.ID() == view.Map.ID() {
		return
	}
	r.m = view.Map
	r.owners = ownersOf(r.m, r.register.key)
	level := r.requests[0].r.Level
	r.need = quorum.Needed(level, len(r.owners))
	group, before := quorum.Group{Nodes: r.owners, Need: r.need}, view.Before(r.register.key)
	if level == events.LevelOne { // the others get it afterwards
		group.Nodes, before = []string{c.Node.Name}, nil
	}
	if isMapKey(r.register.key) {
		before = nil
	}
	for i := range before {
		if level == events.LevelAll {
			before[i].Need = len(before[i].Nodes)
		}
	}
	before = slices.DeleteFunc(before, func(g quorum.Group) bool { return g.Need == 0 })
	r.moved = len(before) > 0
	r.write.SetGroups([]quorum.Group{group}, before)
}

// read asks for what is recorded: mostly the owners agree.
func (r *proposal) read() {
	r.write.Read()
	r.send(events.OpGet, events.Request{Raw: true})
}

// prepare begins a round.
func (r *proposal) prepare() {
	if isMapKey(r.register.key) && r.m.ID() != r.register.rounds.Node.Map().ID() {
		r.fail(fmt.Errorf("%w: it has changed meanwhile", events.ErrStaleMap))
		return
	}
	if r.follow(); r.m.Copies() < 2 && !isMapKey(r.register.key) {
		r.fail(r.uncoordinated())
		return
	}
	clock := r.register.rounds.Node.Clock
	b, err := clock.NextAfter(r.write.Heard())
	if err != nil {
		r.fail(err)
		return
	}
	r.write.Prepare(b)
	r.send(events.OpPrepare, events.Request{Version: b, Head: r.blind()})
}

// blind reports whether nobody needs the value that stands.
func (r *proposal) blind() bool {
	return !r.whole && !slices.ContainsFunc(r.requests, func(q *request) bool { return !nodes.Blind(q.op, &q.r) })
}

// evaluate computes what the requests, one after the other, make of the record that
// stands; b is the version that is to be written. It reports whether they change it.
func (r *proposal) evaluate(stands events.Record, b events.Version) (changes bool) {
	now := r.register.rounds.Node.ExpiryNow()
	current, answers := stands, make([]events.Answer, len(r.requests))
	write := r.register.origin.of(&stands)
	for i, q := range r.requests {
		next, a, err := nodes.Evaluate(q.op, &q.r, current, b.Earlier(len(r.requests)-i), now)
		if err != nil {
			bytes := a.Bytes
			a = r.register.rounds.Node.Refuse(err)
			a.Bytes = bytes
		}
		if q.r.Update == events.UpdateRead && a.Status == events.StatusDeleted && write != a.Version {
			a.Before = write
		}
		if answers[i] = a; err == nil && next.Known() {
			if current, changes = next, true; !isBookkeeping(&q.r, &next) {
				write = events.Version{}
			}
		}
	}
	if !current.Live(now) {
		current = events.Record{Version: current.Version, Deleted: true}
	}
	if r.present = (attempt{current, answers, write}); changes {
		r.present.stamp(b)
	}
	return changes
}

// stamp makes v the version of what the last of the requests that change the record has
// written: that is what stands.
func (a *attempt) stamp(v events.Version) {
	last := a.record.Version
	a.record.Version = v
	for i := range a.answers {
		for _, named := range []*events.Version{&a.answers[i].Version, &a.answers[i].Before} {
			if *named == last {
				*named = v
			}
		}
	}
}

// accept asks the owners to store the present record under version b: it stays that of who
// has written it. effect says that the requests may have changed it.
func (r *proposal) accept(b events.Version, effect bool) {
	r.present.record = r.present.record.Under(b)
	r.write.Accept(b, effect)
	if effect {
		r.attempts = append(r.attempts, r.present)
	}
	record := &r.present.record
	r.send(events.OpAccept, events.Request{Value: record.Value, Version: b, Written: record.Written,
		Expires: record.Expires, Deleted: record.Deleted, Next: r.next, ID: r.requests[len(r.requests)-1].r.ID,
		Raw: effect && r.restores()})
}

// restores reports whether the write puts back what stood before an intent. Of a value that has ended meanwhile
// watchers must hear.
func (r *proposal) restores() bool {
	q := &r.requests[0].r
	return q.Restores() && r.present.record.Deleted == (q.Update == events.UpdateDelete)
}

// verdict says what has become of the phase. This node's own answer may be wanted for its
// value.
func (r *proposal) verdict() quorum.Verdict {
	v := r.write.Verdict()
	if v == quorum.Won && r.write.Lacks() && slices.Contains(r.write.Missing(), r.register.rounds.Node.Name) {
		return quorum.Open
	}
	return v
}

// step goes on when a phase is decided.
func (r *proposal) step(verdict quorum.Verdict) {
	switch {
	case verdict == quorum.Lost:
		r.again()
	case r.write.Phase() == quorum.Reading && r.write.Lacks():
		r.whole = true
		r.read()
	case r.write.Phase() == quorum.Reading:
		r.afterRead()
	case r.write.Phase() == quorum.Preparing && r.write.Lacks():
		r.whole = true
		r.prepare()
	case r.write.Phase() == quorum.Preparing:
		r.afterPrepare()
	default:
		r.finish()
	}
}

// afterRead returns what enough owners hold. A record that fewer hold is brought to the
// others as it is, for it may have been acknowledged, or read, before.
func (r *proposal) afterRead() {
	base, _ := r.write.Base()
	if r.hasEnded(&base) {
		r.prepare()
		return
	}
	r.evaluate(base, base.Version)
	if r.write.Agreed() {
		r.finish()
		return
	}
	r.next = events.Version{}
	r.accept(base.Version, false)
}

// afterPrepare computes the write on the newest record.
func (r *proposal) afterPrepare() {
	b := r.write.Ballot()
	r.next = r.register.rounds.Node.Clock.Next()
	base, basis := r.write.Base()
	ended := r.hasEnded(&base)
	if ended { // its tombstone is written before anybody hears that it is gone
		base = events.Record{Version: base.Version, Deleted: true}
	}
	switch {
	case basis == quorum.Overtaken:
		r.fail(fmt.Errorf("%w: another write came in between", events.ErrUnknown))
	case basis == quorum.Own:
		i := slices.IndexFunc(r.attempts, func(a attempt) bool { return a.record.Version == base.Version })
		r.present = r.attempts[i]
		r.accept(b, true)
	case r.evaluate(base, b):
		r.accept(b, true)
	case !ended && !r.write.Attempted() && r.write.Agreed():
		r.finish()
	case r.blind() && !r.present.record.Deleted: // then its value is to be written anew
		r.whole = true
		r.prepare()
	default:
		r.accept(b, r.write.Attempted())
	}
}

// hasEnded reports whether the time of the newest record has come, by this node's calendar or that of an owner.
func (r *proposal) hasEnded(newest *events.Record) bool {
	return r.write.Ended() || newest.HasEnded(r.register.rounds.Node.ExpiryNow())
}

// again begins another round in a while, as long as there is time.
func (r *proposal) again() {
	c := r.register.rounds
	pause := min(firstPause<<min(r.lost, 8), lastPause)
	pause = pause/2 + time.Duration(c.Random(int64(pause/2)))
	r.lost++
	hopeless := r.lost > maxLost && !r.write.Attempted() && !r.reaches()
	if hopeless || !c.Node.Clock.Now().Add(pause).Before(r.until) {
		r.fail(r.overdue())
		return
	}
	r.after(pause, r.prepare)
}

// uncoordinated is why there is no other round where each key has one owner by now.
func (r *proposal) uncoordinated() error {
	if r.write.Attempted() {
		return fmt.Errorf("%w: by map %s nobody coordinates, and it may have been applied before",
			events.ErrUnknown, r.m.ID())
	}
	return fmt.Errorf("%w: by map %s nobody coordinates; nothing was done", events.ErrStaleMap, r.m.ID())
}

// overdue is why there was no time for another round.
func (r *proposal) overdue() error {
	if r.write.Attempted() {
		return fmt.Errorf("%w: too few of %s have answered in time; it may have been applied",
			events.ErrUnknown, strings.Join(r.owners, ", "))
	}
	return fmt.Errorf("%w: too few of %s have answered in time; nothing was done",
		events.ErrOwnerOffline, strings.Join(r.owners, ", "))
}

// fail answers every request with err.
func (r *proposal) fail(err error) {
	r.present.answers = make([]events.Answer, len(r.requests))
	for i := range r.present.answers {
		r.present.answers[i] = r.register.rounds.Node.Refuse(err)
	}
	r.end()
}

// finish answers the requests: what they have done stands.
func (r *proposal) finish() {
	c, record, written := r.register.rounds, r.present.record, r.write.Phase() == quorum.Accepting
	one := r.requests[0].r.Level == events.LevelOne // others have promised nothing
	if written && !one && !r.next.IsZero() && r.write.Granted() {
		long := len(record.Value) > maxLead
		if long {
			record.Value = nil
		}
		r.register.lead = preparedBallot{stamp: r.next, since: c.Node.ExpiryNow(), record: record, head: long,
			by: r.m.ID()}
	}
	if written && !r.present.write.IsZero() && (record.Deleted || record.IsIntent()) {
		r.register.origin = origin{record.Version, r.present.write}
	}
	r.finished = true
	r.end()
	if written && one {
		r.spread()
	}
}

// spread brings what this node has stored to the other owners. Nobody waits for them.
func (r *proposal) spread() {
	a, self := r.asked, r.register.rounds.Node.Name
	a.r.Next = events.Version{}
	a.nodes = slices.DeleteFunc(slices.Clone(r.owners), func(name string) bool { return name == self })
	r.ask = &a
}

func (r *proposal) end() {
	r.stop()
	r.over, r.ask = true, nil
	c := r.register.rounds
	for i := range r.present.answers {
		a := &r.present.answers[i]
		a.Node, a.Map, a.Owner = c.Node.Name, r.m.ID(), slices.Index(r.owners, c.Node.Name)+1
		if asked := r.requests[i].r.Map; asked != (events.MapID{}) { // it was begun by that one
			a.Map = asked
		}
		if a.Code == "" && !r.requests[i].r.Brief {
			a.Owners = r.write.Stored()
		}
	}
}
