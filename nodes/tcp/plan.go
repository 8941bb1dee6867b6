package tcp

import (
	"fmt"
	"slices"
	"strings"

	"dht/events"
	"dht/events/quorum"
)

// stage is a run of commands of a transaction in which all that can change together is one step. Commands that name no
// key never divide a step. The fields hold indices of calls, and are executed in this order.
type stage struct {
	before   []int // commands about the node that precede all steps
	parts    []*part
	listings []int // see [execution.list]
	after    []int // the other commands about the node
	barrier  []int // at most one: FLUSHDB, or a command whose keys cannot change together

	byName  map[string]*part // see [Server.changesWith]
	keyless []int            // PUBLISH, TIME and the like, which join the last part
}

// part is the commands of one step.
type part struct {
	unit
	calls  []int // their indices
	size   int   // of their replies and messages
	joined bool  // a plan without joining would divide it
}

// plan divides some calls into stages. With join it makes one step of keys with different owners where it can, and
// puts the pieces of a command into their owners' steps.
func (e *execution) plan(indices []int, join bool) []*stage {
	server, st := e.session.server, &stage{}
	stages := []*stage{st}
	nameOf := server.changesWith
	across := join && e.commitsAcrossOwners(indices)
	if across {
		nameOf = func([]byte) string { return "" }
	}
	for _, w := range e.watched {
		st.partNamed(nameOf(w.key)).add([][]byte{w.key})
	}
	for _, i := range indices {
		c := &e.calls[i]
		switch keys := c.keys(); {
		case len(keys) == 0 && (c.cmd.inStep() || !c.cmd.write):
			st.addKeyless(i, c.cmd)
		case len(keys) > 0 && (across || server.sameOwners(keys)) && (join || !e.pieces[i]):
			p := st.partNamed(nameOf(keys[0]))
			p.add(keys)
			p.calls, p.joined = append(p.calls, i), p.joined || across || e.pieces[i]
		default:
			st.barrier, st = []int{i}, &stage{}
			stages = append(stages, st)
		}
	}
	for _, st := range stages {
		st.complete()
		e.hasListings = e.hasListings || len(st.listings) > 0
	}
	return stages
}

// commitsAcrossOwners reports whether the keys of some calls, and the watched ones, have different owners and still
// change together.
func (e *execution) commitsAcrossOwners(indices []int) bool {
	server := e.session.server
	if !server.hasIntents() {
		return false
	}
	var set keySet
	for _, w := range e.watched {
		set.add([][]byte{w.key})
	}
	for _, i := range indices {
		if set.add(e.calls[i].keys()); len(set.keys) > maxAcrossOwners {
			return false
		}
	}
	return len(set.keys) <= maxAcrossOwners && !server.sameOwners(set.keys)
}

func (st *stage) partNamed(name string) *part {
	p := st.byName[name]
	if p == nil {
		if p = (&part{}); st.byName == nil {
			st.byName = map[string]*part{}
		}
		st.parts, st.byName[name] = append(st.parts, p), p
	}
	return p
}

func (st *stage) addKeyless(i int, cmd *command) {
	switch {
	case cmd.inStep():
		st.keyless = append(st.keyless, i)
	case len(st.parts)+len(st.keyless) == 0:
		st.before = append(st.before, i)
	case cmd.keyspace:
		st.listings = append(st.listings, i)
	default:
		st.after = append(st.after, i)
	}
}

// complete gives the commands without keys to the last part, so that nothing is published unless all parts commit.
func (st *stage) complete() {
	if len(st.keyless) > 0 {
		if len(st.parts) == 0 {
			st.partNamed("")
		}
		last := st.parts[len(st.parts)-1]
		last.calls = append(last.calls, st.keyless...)
		slices.Sort(last.calls)
	}
}

// isSplit reports whether a plan is more than one step.
func isSplit(stages []*stage) bool { return len(stages) > 1 || len(stages[0].parts) > 1 }

// checkOwners returns an error if too many owners of a key of the calls are known to be down. A split transaction would
// then be executed in part.
func (e *execution) checkOwners(indices []int) error {
	node := e.session.server.node
	m, down := node.Map(), node.Members().Down(node.Clock.Now())
	if len(down) == 0 {
		return nil
	}
	for _, i := range indices {
		for _, key := range e.calls[i].keys() {
			owners := m.Names(m.Owners(key, nil))
			spare := 0
			if m.Copies() > 1 && e.session.level != events.LevelAll {
				spare = len(owners) - quorum.Needed(events.LevelQuorum, len(owners))
			}
			missing := slices.DeleteFunc(owners, func(name string) bool { return !slices.Contains(down, name) })
			if len(missing) > spare {
				return fmt.Errorf("%w: %s cannot be reached, and the transaction needs %.64q; nothing was done",
					events.ErrOwnerOffline, strings.Join(missing, ", "), key)
			}
		}
	}
	return nil
}
