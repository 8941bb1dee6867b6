// Package nodes is the node: it applies the rules to each request by itself,
// and stores or refuses.
//
// Everything here is decided without sockets: package bus and package tcp bring
// requests in and take answers out. A node never asks another one before it
// answers. It imports events, placement and members, and declares the store it needs.
package nodes

import (
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"dht/events"
	"dht/nodes/members"
	"dht/nodes/placement"
)

// Store keeps records durably. Every implementation passes storetest.
type Store interface {
	// Get returns what is recorded of key: the zero Record when nothing is
	// known. It is [events.ErrCorrupt] when damage hides what stands. The
	// slices returned stay valid and must not be modified.
	Get(key []byte) (events.Record, error)
	// GetAll is Get of several keys, which costs less: it calls each once for
	// every one, in any order. each must be short and not call the store. take,
	// unless it is nil, says of a value by its size whether it is wanted, before
	// each is called: the record comes without it where not.
	GetAll(keys [][]byte, take func(i, size int) bool, each func(i int, r events.Record, err error))
	// Apply queues changes; they are decided one after another, in the order
	// of the calls. done is called once, when all that was written is durable,
	// or with the error because of which nothing of it counts as written. It
	// must not block.
	Apply(changes []events.Change, done func(error))
	// List returns live keys with prefix behind after, in byte order; more
	// says whether limit cut the listing. With [events.ErrCorrupt] come the
	// keys that are certain.
	List(prefix, after []byte, limit int) (keys []events.KeyInfo, more bool, err error)
	// ListByHash returns live keys with prefix in the order of [events.ScanPlace], from there on, at least
	// limit of them where there are as many: keys of one place stay together. more says whether others follow.
	ListByHash(prefix []byte, from uint32, limit int) (keys []events.KeyInfo, more bool, err error)
	// Scan returns everything recorded behind after, tombstones and what has expired
	// included, without values, in byte order; more says whether limit cut it. No
	// lock is held between two calls. With [events.ErrCorrupt] comes what is certain.
	Scan(after []byte, limit int) (records []events.Record, more bool, err error)
	// Forget says that tombstones up to v may go: no other node holds an older
	// record of their keys. The last word counts; without it they stay. It must not block.
	Forget(v events.Version)
	// Stats counts live keys.
	Stats() events.StoreStats
	// Newest is the newest version ever recorded.
	Newest() events.Version
	// AdvanceExpiryWatermark makes it durable that values have ended up to t. done is as that of Reserve, and may be called at once.
	AdvanceExpiryWatermark(t time.Time, done func(error))
	// ExpiryWatermark is up to when that is so: at least as late as what End was called with before, and at most
	// [WatermarkLead] later.
	ExpiryWatermark() time.Time
	// Reserve makes it durable that the node may have stamped and promised versions up
	// to v, which replaces what was reserved before, be it later or earlier. done is called
	// once, when that is durable or with the error because of which it may not be; it must not block.
	Reserve(v events.Version, done func(error))
	// Reserved is what stood when the store was opened, or was reserved since.
	Reserved() events.Version
	// SavePeerVersions makes it durable which newest versions other nodes have said to hold. done is as that of Reserve.
	SavePeerVersions(newest map[string]events.Version, done func(error))
	// PeerVersions is what was remembered last.
	PeerVersions() map[string]events.Version
	// ChangeOrigin durably applies change to the store's origin. done is as that of Reserve.
	ChangeOrigin(change func(*events.Origin), done func(error))
	// Origin returns the origin, which is zero until it is changed.
	Origin() events.Origin
	// IsNew reports whether the folder was empty when it was first opened, and [Store.Filled] was not
	// called since, over restarts: what it once held may have been lost with a disk.
	IsNew() bool
	// MarkFilled makes it durable that the store holds what it should.
	MarkFilled() error
	// SetMaps makes it durable that the cluster map called m is in force, and what [Store.Maps]
	// returns from then on. It waits.
	SetMaps(m events.MapID, maps []events.Cluster) error
	// Maps are the cluster map in force, and all those before it by which some node may still
	// hold records, the newest first. There are none where nobody knows which those are.
	Maps() []events.Cluster
	// UpdatePendingMap decides on the record of the cluster map that is to follow the one in force, which
	// has no key. SetMaps forgets it where that changes the map. decide and done are as those
	// of Apply.
	UpdatePendingMap(decide func(events.Record) (events.Record, bool), done func(error))
}

// Options make a node.
type Options struct {
	Map *placement.Map
	// Earlier are the maps before it by which some node may still hold records, the newest
	// first; nil where nobody knows which those are. The first epoch has none.
	Earlier []*placement.Map

	Name  string // of this node in Map; others know it by nothing else
	Store Store
	Clock *events.Clock
	// Calendar says when values end; nil: one over Clock, which has begun. See [Node.StartExpiryClock].
	Calendar *events.Calendar
	Build    string // shown in [events.Info]
	// Notify gets each durable change before the reply, and what is wrong; it adds
	// where that happened, and when, where the ID is zero. It is called from any
	// goroutine and must neither block nor keep the event's slices. May be nil.
	Notify func(events.Event)
	// Observe gets every answer but those to a [Ping], before the reply, and how long it took; as
	// with Notify it must neither block nor keep anything. May be nil.
	Observe func(op events.Op, reqs []events.Request, answers []events.Answer, took time.Duration)
	// Health says why the node can serve nothing now, or reads only, for
	// [events.Info]; nil where all is well. May be nil.
	Health func() error
	// Links lists the connections to other nodes, for [events.Info]. May be
	// nil.
	Links func() []events.Link
	// Stream says how the stream is in which the journal is, for [events.Info], and that a lease says which process
	// is the node. nil: the journal is in a folder.
	Stream func() *events.Stream
	// CertificateExpiry is for [events.Info]. May be nil.
	CertificateExpiry func() time.Time
	Addresses         events.Addresses    // where others reach the node
	BeatInterval      events.BeatInterval // between two words that it is up
}

// maxInFlight bounds the writes that wait for the disk, of those who cannot be held back.
const maxInFlight = 16_384

// Node keeps the keys that the rules give it. Safe for concurrent use.
type Node struct {
	Options             // but for its Map
	id                  events.Version
	started             time.Time
	current             atomic.Pointer[snapshot]      // by the map in force
	writeMap            atomic.Pointer[placement.Map] // by which writes are decided: no other one any more
	adopted             bool                          // it has taken over a newer map from the cluster
	mapMu               sync.Mutex                    // held while these and the map of members change
	inFlight            atomic.Int64
	members             *members.Table
	meter               meter
	promises            *promises
	intents             intents
	refilling           atomic.Bool
	refilled            atomic.Pointer[events.Version] // when it was, in this run; nil: it was not
	batches             sync.Pool                      // of *batch, answered
	readings            sync.Pool                      // of *reading, answered
	purgedUpTo          atomic.Pointer[events.Version] // tombstones up to here
	missing             atomic.Bool                    // see Missing
	warning             atomic.Pointer[string]         // see Warning
	obsolete            chan error                     // see Obsolete
	adoptErr            atomic.Pointer[string]         // why the node cannot go by the map in force
	duplicate           atomic.Pointer[duplicate]      // nil: there was none
	repaired            atomic.Pointer[events.MapID]   // by this map the owners have what is recorded here
	savingPeers         atomic.Bool                    // held while remember runs, and until its write is done
	peersSavedAt        time.Time                      // when it wrote last; guarded by remembering
	fastHeartbeatsUntil atomic.Int64                   // in nanoseconds since started, see beatFastFor
	provisional         atomic.Bool                    // the date is an estimate; see Begin
	dateOffset          atomic.Int64                   // see jumped
	lastExpired         time.Time                      // the latest expiry that the previous process may have reported
	repair              struct{ left, done, bytes atomic.Int64 }
}

func (o *Options) setDefaults() {
	if o.Notify == nil {
		o.Notify = func(events.Event) {}
	}
	if o.Observe == nil {
		o.Observe = func(events.Op, []events.Request, []events.Answer, time.Duration) {}
	}
	if o.Health == nil {
		o.Health = func() error { return nil }
	}
	if o.CertificateExpiry == nil {
		o.CertificateExpiry = func() time.Time { return time.Time{} }
	}
	if o.Links == nil {
		o.Links = func() []events.Link { return nil }
	}
	if o.Calendar == nil {
		o.Calendar = events.NewCalendar(o.Clock.Now)
		o.Calendar.Begin(nil, o.Store.ExpiryWatermark().Add(-WatermarkLead))
	}
}

// New makes a node over a store, counting the keys in it that belong elsewhere.
func New(o Options) (*Node, error) {
	o.setDefaults()
	// The clock goes on from what an earlier life may have stamped. What damage has made up stands, and
	// what replaces it is stamped after it, see [events.Clock.NextAfter].
	for _, v := range []events.Version{o.Store.Newest(), o.Store.Reserved()} {
		_ = o.Clock.Admit(time.Time{}, v)
	}
	n := &Node{Options: o, id: o.Clock.Next(), started: o.Clock.Now(), obsolete: make(chan error, 1)}
	n.promises, n.intents.since = newPromises(o.Store), map[string]time.Time{}
	if err := n.initOrigin(); err != nil {
		return nil, err
	}
	if n.refilling.Store(o.Map.Copies() > 1 && o.Store.IsNew()); !n.Refilling() && o.Store.IsNew() {
		if err := o.Store.MarkFilled(); err != nil { // the only copy is what there is
			return nil, fmt.Errorf("begin the records of %s: %w", o.Name, err)
		}
	}
	self := members.Self{Name: o.Name, Run: n.id, Started: n.started, Leased: o.Stream != nil, BeatInterval: o.BeatInterval,
		Missing: n.missing.Load, Remembered: o.Store.PeerVersions(), Origins: o.Store.Origin().Peers}
	if !n.Refilling() && o.Stream == nil {
		self.Newest = o.Store.Newest
	}
	n.members = members.New(self, o.Map, o.Earlier)
	n.current.Store(n.snapshotOf(o.Map))
	n.writeMap.Store(o.Map)
	if n.current.Load().index < 0 && o.Earlier == nil { // one that has left, or waits for a place, knows them
		return nil, fmt.Errorf("%w: the cluster map has no node %q", events.ErrConfig, o.Name)
	}
	if err := n.CountMisplaced(func() error { return nil }); err != nil {
		return nil, err
	}
	n.lastExpired = time.UnixMilli(n.current.Load().lastExpired)
	n.Options.Map = nil // from now on there is only Node.Map
	n.purgeIfClean()
	return n, nil
}

// Map is the cluster map in force. Whoever needs it more than once for an operation
// asks once: it may be replaced in between.
func (n *Node) Map() *placement.Map { return n.current.Load().Map }

// Do answers a request of one or more entries: reply is called exactly once,
// with as many answers (for [events.OpKeys]: one a key, then one that says
// whether there is more). It may be called before Do returns or later from
// another goroutine, and must not block. The requests' slices must stay
// untouched until then.
func (n *Node) Do(op events.Op, reqs []events.Request, reply func([]events.Answer)) {
	n.current.Load().do(op, reqs, nil, maxInFlight, reply)
}

// DoUnbounded is Do for who bounds by himself how many writes wait for the disk, and can
// hold his own callers back: it never answers busy. The answers stand in room, as far
// as that is large enough.
func (n *Node) DoUnbounded(op events.Op, reqs []events.Request, room []events.Answer, reply func([]events.Answer)) {
	n.current.Load().do(op, reqs, room, math.MaxInt64, reply)
}

// do answers; of the writes that wait there may be so many that came with a bound.
func (n *snapshot) do(op events.Op, reqs []events.Request, room []events.Answer, bound int64,
	reply func([]events.Answer)) {
	begun := n.Clock.Now()
	if op == events.OpPrepare || op == events.OpAccept {
		n.vote(op, reqs, begun, reply)
		return
	}
	if op.Writes() {
		n.write(op, reqs, room, begun, bound, reply)
		return
	}
	answers := n.read(op, reqs, room, begun)
	n.observe(op, reqs, answers, begun)
	if op == events.OpGet && n.reportsExpiry(answers) {
		n.afterExpiryIsDurable(func() { reply(answers) })
		return
	}
	reply(answers)
}

// answersIn are n empty answers, in room where there is enough.
func answersIn(room []events.Answer, n int) []events.Answer {
	if cap(room) < n {
		return make([]events.Answer, n)
	}
	return room[:n]
}

// observe counts what was answered, and has it observed. Pings are no requests of clients, and are left out.
func (n *Node) observe(op events.Op, reqs []events.Request, answers []events.Answer, begun time.Time) {
	now := n.Clock.Now()
	took := now.Sub(begun)
	if op == events.OpGet {
		if hasPing(reqs) {
			reqs, answers = withoutPings(reqs, answers)
		}
		n.countSecondaryGets(reqs, answers, now)
	}
	n.meter.count(op, answers, took)
	n.Observe(op, reqs, answers, took)
}

// Refuse makes err an answer: its code, its words, and the node's time.
func (n *Node) Refuse(err error) events.Answer { return n.current.Load().Refuse(err) }

// Admit says why a request for op must not be carried out by this node or any other:
// it is malformed or of another map. A node that only estimates the date coordinates nothing for a quorum.
func (n *Node) Admit(op events.Op, r *events.Request) error {
	if err := n.current.Load().admit(op, r); err != nil || r.Level == events.LevelOne || !n.provisional.Load() {
		return err
	}
	return n.errProvisional()
}

// RecordAnswers counts answers that were found out elsewhere, by a coordinator, and has them
// observed.
func (n *Node) RecordAnswers(op events.Op, reqs []events.Request, answers []events.Answer, begun time.Time) {
	n.observe(op, reqs, answers, begun)
}

// Ready says why the node answers no requests: a newer map is in force.
func (n *Node) Ready() error { return n.current.Load().Ready() }

// Info describes the node and the map it holds.
func (n *Node) Info() events.Info { return n.current.Load().Info() }

func (n *snapshot) Refuse(err error) events.Answer {
	code := events.CodeOf(err)
	a := n.answer(code.Status())
	a.Error, a.Code, a.Time = err.Error(), code, n.Clock.Now().UnixMilli()
	return a
}

func (n *snapshot) answer(s events.Status) events.Answer {
	return events.Answer{Node: n.Name, Status: s, Map: n.Map.ID()}
}

// judge applies the rules, unless somebody in this process has done so.
func (n *snapshot) judge(r *events.Request) placement.Verdict {
	if r.Owner > 0 {
		return placement.Verdict{Owner: int(r.Owner)}
	}
	return n.Map.Judge(n.index, r.Key)
}

func (n *snapshot) notStored(v placement.Verdict, r *events.Request) events.Answer {
	a := n.answer(events.StatusNotStored)
	if !r.Brief {
		a.Reason, a.Owners = v.Reason, v.Owners
	}
	return a
}

// admit refuses requests that must not be carried out, whoever owns the key.
func (n *snapshot) admit(op events.Op, r *events.Request) error {
	if err := events.CheckKey(r.Key); err != nil {
		return err
	}
	if r.Expires < 0 {
		return fmt.Errorf("%w: expires %d is before 1970", events.ErrBadRequest, r.Expires)
	}
	if err := r.CheckValue(); err != nil {
		return err
	}
	if err := n.checkMap(op, r); err != nil || r.To == "" || n.Map.Index(r.To) >= 0 {
		return err
	}
	return fmt.Errorf("%w: field \"to\": the map has no node %q to coordinate; rename's new key is \"other\"",
		events.ErrBadRequest, r.To)
}

// checkMap refuses requests of another map, and what came as a value where none
// belongs: it is the next entry of a message without sizes.
func (n *snapshot) checkMap(op events.Op, r *events.Request) error {
	if len(r.Value) > 0 && (op == events.OpGet || op == events.OpDelete || op.Lists()) {
		return fmt.Errorf("%w: a %s carries no value; in a message of several entries each one but the last needs its size",
			events.ErrBadRequest, op)
	}
	if r.Map != (events.MapID{}) && r.Map != n.Map.ID() {
		n.reportMismatch(r.Map, "a "+string(op))
		return fmt.Errorf("%w: you believe in %s, %s holds %s", events.ErrStaleMap, r.Map, n.Name, n.Map.ID())
	}
	if op.Lists() || op == events.OpDigest || r.Repair {
		return n.Missing()
	}
	return n.Ready()
}

func (n *snapshot) Ready() error {
	if err := n.abstention(); err != nil {
		return err
	}
	if newer := n.members.View().Newer; newer != nil {
		return fmt.Errorf("%w: it is %s, and %s is about to follow it", events.ErrStaleMap, newer, n.Name)
	}
	return nil
}

// staleMapError returns an error if a newer map is in force that the node has failed to adopt.
func (n *Node) staleMapError() error {
	why, newer := n.adoptErr.Load(), n.members.View().Newer
	if why == nil || newer == nil {
		return nil
	}
	return fmt.Errorf("%w: it is %s, and %s cannot go by it: %s", events.ErrStaleMap, newer, n.Name, *why)
}
