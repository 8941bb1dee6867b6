package repair

import (
	"time"

	"dht/events"
)

// known is what this node knows of all records up to a version, since a moment.
type known struct {
	upTo  events.Version
	since time.Time
}

// forget lets tombstones go that all owners hold, or something newer in their place. While one
// does not, they keep the older record that it holds from coming back.
//
// What all clocks had passed a while before the first of this node's present comparisons with each other one began
// was stamped by then, and stored: this node holds that, or something newer. When it has compared everything once
// more, all hold it. Then what is under way with something older has to be over. It is for when nothing is left to
// be brought to anybody.
func (r *Repair) forget() {
	now := r.Node.Clock.Now()
	if !r.Node.Clean() || len(r.Node.Members().View().Unclean) > 0 {
		return // there may be older records elsewhere than at owners
	}
	if !r.shared.upTo.IsZero() {
		if now.Sub(r.shared.since) > untilOver {
			r.Node.PurgeTombstones(r.shared.upTo)
			r.shared = known{}
		}
		return
	}
	first := now
	for _, o := range r.nodes {
		if o.compared.Before(first) {
			first = o.compared
		}
	}
	if first.After(r.held.since) {
		r.shared, r.held = known{r.held.upTo, now}, known{r.passed.At(first.Add(-slack)), first}
	}
}

// forgotten notes that one of the two nodes may have forgotten tombstones up to v.
func (o *other) forgotten(v events.Version) { o.gone = later(o.gone, v) }

// hearClock takes how far another node's clock has come for good. One of an earlier version does not say it: then
// nothing is forgotten.
func (r *Repair) hearClock(o *other, v events.Version) {
	o.clock = v
	all := r.Node.ClockWatermark()
	for _, o := range r.nodes {
		if o.clock.Compare(all) < 0 {
			all = o.clock
		}
	}
	r.passed.Note(r.Node.Clock.Now(), all)
}
