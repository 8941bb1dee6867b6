// Package repair copies every record to its owners, and drops it from other nodes.
//
// One loop walks a node's records page by page, in key order. For each other node it compares digests of the keys that
// both own, lists only the ranges that differ, and copies the newer records in both directions. After an absence it
// first fetches what was written meanwhile. A record is copied unchanged, including its version, and the owner treats
// it like an accept from a coordinator, so repair needs no Paxos promise and breaks none.
//
// A tombstone is dropped when all owners hold it or something newer, and nothing older is in flight. Age alone never
// makes that safe.
//
// The package has no sockets or clock and stores nothing: the caller supplies the means to send requests and to wait.
// See docs/design/repair.md.
package repair

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"dht/events"
	"dht/nodes"
	"dht/nodes/placement"
)

// Options make a repair. All but Every and Older are needed.
type Options struct {
	Node *nodes.Node
	// Ask asks a node, maybe this one, and waits for the answers.
	Ask func(ctx context.Context, node string, op events.Op, reqs []events.Request) ([]events.Answer, error)
	// Wait returns after d, or before with the reason why ctx has ended.
	Wait func(ctx context.Context, d time.Duration) error

	// Resolve gets keys that have held an intent for too long. It must not block.
	Resolve func(keys ...[]byte)

	// Failed gets what went wrong; it is tried again.
	Failed func(error)

	Every time.Duration // between two comparisons of everything; 0: 15 minutes

	// Older calls each with all records of the node's folder before this one, an older copy that was set aside; nil:
	// there is none.
	Older func(each func(events.Record) error) error
}

// Repair keeps one node's copies as they should be. It is for one goroutine, but for
// Disagree.
type Repair struct {
	Options
	by     *placement.Map    // what is being done is by this cluster map, and refused by others
	nodes  map[string]*other // of that map
	shares *placement.Map    // by which every other owner has what is recorded here
	passed *events.Past      // by the clocks of all nodes
	held   known             // what was recorded anywhere is recorded here, or something newer
	shared known             // and at all its owners
	copied copied            // from one node to another, so far
	moved  int               // bytes, since the last rest
	rested time.Time         // when it last began to work again
	hurry  bool              // without a rest, as some records have fewer copies than they should

	expected int // records that were counted, and have yet to be copied, see [Repair.expect]

	mu       sync.Mutex          // guards what follows
	apart    map[string]struct{} // keys of which owners may hold different records
	overflow bool                // there were more
}

type copied struct {
	records int
	bytes   int64 // of their keys and values
}

// other is another node, and how far this one is with it.
type other struct {
	missed   bool           // what it has stored since may be missing here
	since    events.Version // what was stored then is newer
	clock    events.Version // how far it has come for good, as it said last
	compared time.Time      // when the last comparison of everything has begun that is through
	begun    time.Time      // when the present one has; zero: there is none
	reached  []byte         // the last key that was compared in it
	gone     events.Version // up to where the two may have forgotten tombstones
}

const (
	// slack is how much older than the last contact something may be that was missed: a
	// write takes so long.
	slack = 10 * time.Second
)

// New returns a repair that first takes what the others have stored since the newest
// record of this node.
func New(o Options) *Repair {
	if o.Every <= 0 {
		o.Every = 15 * time.Minute
	}
	r := &Repair{Options: o, apart: map[string]struct{}{}, rested: o.Node.Clock.Now()}
	r.goBy(o.Node.Map())
	for _, other := range r.nodes { // a comparison of everything follows
		other.missed, other.since = true, events.LastAt(o.Node.Store.Newest().Time().Add(-slack))
	}
	return r
}

// goBy begins anew by a cluster map: who holds what by it is not known.
func (r *Repair) goBy(m *placement.Map) {
	r.by, r.nodes, r.held, r.shared = m, map[string]*other{}, known{}, known{}
	r.passed = events.NewPast(2 * (r.Every + slack))
	for _, name := range r.others() {
		r.nodes[name] = &other{}
	}
}

// follow goes by the map that is in force now, and ends the change to it when no node holds a
// record by an earlier one any more.
func (r *Repair) follow(ctx context.Context) error {
	m := r.Node.Map()
	if m != r.by {
		if err := r.survey(ctx); err != nil {
			return fmt.Errorf("find misplaced keys under map %s: %w", m.ID(), err)
		}
		r.goBy(m)
	}
	if m.Epoch() == 1 || !r.Node.Members().View().Over() {
		return nil
	}
	return r.Node.FinishMapChange()
}

// survey looks what belongs elsewhere.
func (r *Repair) survey(ctx context.Context) error {
	return r.Node.CountMisplaced(func() error { return r.rest(ctx) })
}

// repaired notes that the owners have everything that is recorded here.
func (r *Repair) repaired(ctx context.Context) error {
	r.Node.MarkRepaired(r.by.ID())
	return r.survey(ctx)
}

// Run repairs until ctx ends, and returns why. It looks at each beat whether there is something
// to do.
func (r *Repair) Run(ctx context.Context) error {
	if err := r.Refill(ctx); err != nil {
		return err
	}
	for {
		r.Round(ctx)
		if err := r.wait(ctx, r.Node.UntilHeartbeat()); err != nil {
			return err
		}
	}
}

// Round does once what there is to do. What fails is tried in the next one.
func (r *Repair) Round(ctx context.Context) {
	if err := r.follow(ctx); err != nil {
		r.note(err)
		return
	}
	if stale := r.Node.StaleIntents(); len(stale) > 0 {
		r.Resolve(stale...)
	}
	switch left := r.by.Index(r.Node.Name) < 0; {
	case r.by.Copies() == events.EveryMatch:
		r.note(r.share(ctx))
	case r.by.Copies() < 2:
	case left: // it owns nothing, but may have what the owners do not take from it
		r.agree(ctx)
	default:
		whole := true
		r.expectMissed(ctx)
		for _, name := range r.others() {
			whole = r.with(ctx, name) && whole
		}
		r.expectNothing()
		whole = r.agree(ctx) && whole
		if whole && !r.Node.Clean() {
			r.note(r.repaired(ctx))
		}
		if whole {
			r.forget()
		}
	}
	r.note(r.bringHome(ctx))
}

// expectMissed counts what this node has missed of those that are up.
func (r *Repair) expectMissed(ctx context.Context) {
	now, since := r.Node.Clock.Now(), map[string]events.Version{}
	for _, name := range r.others() {
		if o := r.nodes[name]; o.missed && r.Node.Members().Up(name, now) {
			since[name] = o.since
		}
	}
	r.hurry = r.Node.Members().View().Over() // else the owners by the map before have all copies
	for _, name := range r.expect(ctx, since) {
		r.nodes[name].missed = false
	}
	r.hurry, r.rested = false, r.Node.Clock.Now()
}

// with makes this node and another hold the same, as far as that is due. It reports
// whether they did once.
func (r *Repair) with(ctx context.Context, name string) bool {
	now, o := r.Node.Clock.Now(), r.nodes[name]
	if !r.Node.Members().Up(name, now) {
		if !o.missed {
			o.missed, o.since = true, r.passed.At(now.Add(-slack))
		}
		return false
	}
	if o.missed {
		r.hurry = r.Node.Members().View().Over() // else the owners by the map before have all copies
		_, err := r.take(ctx, name, o.since)
		r.hurry, r.rested = false, r.Node.Clock.Now()
		if err != nil {
			r.note(err)
			return false
		}
		o.missed = false
	}
	// Both of two nodes compare: each has to know that the other one holds what it may forget.
	if now.Sub(o.compared) > r.Every {
		if err := r.compare(ctx, name); err != nil {
			r.note(err)
			return false
		}
	}
	return true
}

// note passes on what went wrong, unless the repair has ended.
func (r *Repair) note(err error) {
	if err != nil && !errors.Is(err, context.Canceled) {
		r.Failed(err)
	}
}

// others are the other nodes of the map.
func (r *Repair) others() []string {
	return slices.DeleteFunc(r.by.Names(nil), func(name string) bool { return name == r.Node.Name })
}
