package redis

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"dht/events"
	"dht/events/quorum"
	"dht/nodes/txn"
)

// stage is a run of commands in which all that can commit atomically form one part. Commands without keys never split a
// part. The fields hold call indices and are executed in this order.
type stage struct {
	before   []int // node commands that precede all parts
	parts    []*part
	listings []int // see [execution.runListings]
	after    []int // the other node commands
	barrier  []int // at most one: FLUSHDB, or a command whose keys cannot commit atomically

	byName  map[string]*part // see [txn.Manager.Partition]
	keyless []int            // PUBLISH, TIME and the like, which join the last part
}

// part is the commands that commit in one [txn.Txn].
type part struct {
	txn.Txn
	calls  []int // indices into execution.calls
	size   int   // bytes of replies and messages
	joined bool  // a plan without joining would split it
}

// plan divides the given calls into stages. If join is set, it combines keys with different owners into one part where
// possible, and adds the pieces of a spread command to their owners' parts.
func (e *execution) plan(indices []int, join bool) []*stage {
	server := e.executor.server
	st := &stage{}
	stages := []*stage{st}
	nameOf := server.txns.Partition
	across := join && e.commitsAcrossOwners(indices)
	if across {
		nameOf = func([]byte) string { return "" }
	}
	for _, w := range e.watched {
		st.partNamed(nameOf(w.Key)).Add(w.Key)
	}
	for _, i := range indices {
		c := &e.calls[i]
		switch keys := c.keys(); {
		case len(keys) == 0 && (c.cmd.isTransactional() || !c.cmd.write):
			st.addKeyless(i, c.cmd)
		case len(keys) > 0 && (across || server.txns.SameOwners(keys)) && (join || !e.isPiece[i]):
			p := st.partNamed(nameOf(keys[0]))
			p.Add(keys...)
			p.calls = append(p.calls, i)
			p.joined = p.joined || across || e.isPiece[i]
		default:
			st.barrier = []int{i}
			st = &stage{}
			stages = append(stages, st)
		}
	}
	for _, st := range stages {
		st.assignKeyless()
		e.hasListings = e.hasListings || len(st.listings) > 0
	}
	return stages
}

// commitsAcrossOwners reports whether the calls' keys and the watched keys have different owners, but can still commit
// atomically.
func (e *execution) commitsAcrossOwners(indices []int) bool {
	server := e.executor.server
	if !server.txns.HasIntents() {
		return false
	}
	var set txn.KeySet
	for _, w := range e.watched {
		set.Add(w.Key)
	}
	for _, i := range indices {
		set.Add(e.calls[i].keys()...)
		if len(set.Keys) > txn.MaxAcrossOwners {
			return false
		}
	}
	return len(set.Keys) <= txn.MaxAcrossOwners && !server.txns.SameOwners(set.Keys)
}

func (st *stage) partNamed(name string) *part {
	p := st.byName[name]
	if p == nil {
		p = &part{}
		if st.byName == nil {
			st.byName = map[string]*part{}
		}
		st.parts = append(st.parts, p)
		st.byName[name] = p
	}
	return p
}

func (st *stage) addKeyless(i int, cmd *handler) {
	switch {
	case cmd.isTransactional():
		st.keyless = append(st.keyless, i)
	case len(st.parts)+len(st.keyless) == 0:
		st.before = append(st.before, i)
	case cmd.keyspace:
		st.listings = append(st.listings, i)
	default:
		st.after = append(st.after, i)
	}
}

// assignKeyless adds the keyless commands to the last part, so that nothing is published unless all parts commit.
func (st *stage) assignKeyless() {
	if len(st.keyless) > 0 {
		if len(st.parts) == 0 {
			st.partNamed("")
		}
		last := st.parts[len(st.parts)-1]
		last.calls = append(last.calls, st.keyless...)
		slices.Sort(last.calls)
	}
}

// isSplit reports whether a plan has more than one stage or part.
func isSplit(stages []*stage) bool { return len(stages) > 1 || len(stages[0].parts) > 1 }

// checkOwners returns an error if any key of the calls has too many owners that are known to be down, because a split
// transaction would then be executed only in part.
func (e *execution) checkOwners(indices []int) error {
	server := e.executor.server
	m := server.node.Map()
	down := map[string]bool{}
	isUp := func(name string) bool {
		if _, known := down[name]; !known {
			down[name] = server.coordinator.Unreachable(name)
		}
		return !down[name]
	}
	for _, i := range indices {
		for _, key := range e.calls[i].keys() {
			owners := m.Names(m.Owners(key, nil))
			spare := 0
			if m.Copies() > 1 && e.executor.env.Level != events.LevelAll {
				spare = len(owners) - quorum.Needed(events.LevelQuorum, len(owners))
			}
			missing := slices.DeleteFunc(owners, isUp)
			if len(missing) > spare {
				return fmt.Errorf("%w: %s cannot be reached, and the transaction needs %.64q; nothing was done",
					events.ErrOwnerOffline, strings.Join(missing, ", "), key)
			}
		}
	}
	return nil
}

// A listing (DBSIZE, KEYS, SCAN, RANDOMKEY) cannot run inside a part and must not split one. It runs after the parts of
// its stage have committed, and the effects of later commands are undone in its result.

// flip records that a command created or deleted a key.
type flip struct {
	key     []byte
	existed bool // before the command
}

// rewind is how the keys at some point of a transaction differ from those at its end.
type rewind struct {
	existed map[string]bool
	surplus int64 // how many more keys there were
}

// existence records whether each key of c exists now. It returns nil unless wanted is set.
func existence(t *txn.View, c *call, wanted bool) (keys []flip) {
	if !wanted {
		return nil
	}
	var set txn.KeySet
	set.Add(c.keys()...)
	for _, key := range set.Keys {
		keys = append(keys, flip{key, t.Exists(key)})
	}
	return keys
}

// flipped returns those results of existence that are no longer true.
func flipped(t *txn.View, before []flip) []flip {
	return slices.DeleteFunc(before, func(f flip) bool { return t.Exists(f.key) == f.existed })
}

// runListings executes the listings of a stage, in reverse order, after its parts have committed.
func (e *execution) runListings(listings []int, parts []*part) {
	if len(listings) == 0 {
		return
	}
	x := e.executor
	calls := slices.Clone(listings)
	for _, p := range parts {
		calls = append(calls, p.calls...)
	}
	slices.Sort(calls)
	x.rewind = rewind{existed: map[string]bool{}}
	defer func() { x.rewind = rewind{} }()
	m := x.server.node.Map()
	for _, i := range slices.Backward(calls) {
		if !e.calls[i].cmd.isTransactional() {
			e.runStandalone(i)
		}
		for _, f := range e.results[i].flips {
			if !x.ownView || m.Ordinal(m.Index(x.server.node.Name), f.key) > 0 {
				x.rewind.undo(f)
			}
		}
	}
}

func (r *rewind) undo(f flip) {
	r.existed[string(f.key)] = f.existed
	if f.existed {
		r.surplus++
	} else {
		r.surplus--
	}
}

// apply corrects p, the page returned for req.
func (r *rewind) apply(p *page, req *events.Request) {
	if len(r.existed) == 0 {
		return
	}
	p.keys = slices.DeleteFunc(p.keys, func(key []byte) bool {
		_, flipped := r.existed[string(key)]
		return flipped
	})
	for key, existed := range r.existed {
		if existed && p.covers([]byte(key), req) {
			p.keys = append(p.keys, []byte(key))
		}
	}
	slices.SortFunc(p.keys, bytes.Compare)
}

// covers reports whether key would be on the page if it existed.
func (p *page) covers(key []byte, req *events.Request) bool {
	switch place := events.ScanPlace(key); {
	case !bytes.HasPrefix(key, req.Prefix):
		return false
	case req.Scan > 0:
		return place >= req.Scan && (!p.more || place < p.next.Scan)
	}
	return bytes.Compare(key, req.After) > 0 && (!p.more || bytes.Compare(key, p.next.After) <= 0)
}
