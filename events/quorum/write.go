package quorum

import (
	"slices"

	"dht/events"
)

// Group is the owners of a key under one cluster map. Need is the size of a quorum.
type Group struct {
	Nodes []string
	Need  int
}

// Needed returns the quorum size for a level and a number of owners. The default is a majority.
func Needed(l events.Level, owners int) int {
	switch l {
	case events.LevelOne:
		return 1
	case events.LevelAll:
		return owners
	}
	return owners/2 + 1
}

// Write is the state of a Paxos proposer for one write of a replicated key. The key is a register, its owners are the
// acceptors, and record versions are the ballots (Lamport, "Paxos Made Simple", 2001; Rystsov, "CASPaxos", 2018).
//
// After [Write.SetGroups], a round consists of [Write.Prepare], computing the new record from [Write.Base], and
// [Write.Accept]. In each phase the caller sends requests to [Write.Missing], and passes answers to [Write.Add] while
// [Write.Result] is Open. After a lost round it retries with a ballot above [Write.HighestBallot].
//
// Invariants:
//   - A node votes once per phase, and only for the current phase and ballot.
//   - A phase needs a quorum in every group. Reads and prepares also need one in every group of an earlier map.
//   - Attempts are remembered across rounds, so that a retry never applies the write twice.
//
// A Write is not safe for concurrent use.
type Write struct {
	groups         []Group
	before         []Group // owners under earlier maps: they may hold newer records, but get no accepts
	votes          []vote  // one per node of groups, then of before
	phase          Phase
	ballot         events.Version // of this phase
	newest         events.Record  // the highest record among the positive votes
	noValue        bool           // no answer has included the value of newest
	expiredVersion events.Version // outlasts the phase; see [Write.HasExpired]

	attempts []events.Version // ballots at which the write may have been accepted, oldest first
	highest  events.Version
}

// Phase is a phase of the protocol.
type Phase int

const (
	Reading   Phase = iota // read the records without a promise
	Preparing              // phase 1: acceptors promise to reject lower ballots, and return their records
	Accepting              // phase 2: acceptors store the proposed record
)

// Result is the outcome of a phase.
type Result int

const (
	Open Result = iota
	Won         // a quorum has agreed
	Lost        // a quorum is no longer possible
)

// vote is one node's answer in the current phase.
type vote struct {
	node    string
	result  Result
	version events.Version // of its record
	next    bool           // it has also promised the next ballot
}

// SetGroups sets the acceptors. Every phase needs a quorum of each of groups. Reads and prepares also need one of each
// of before, the owners under earlier maps. Call it again between rounds if the cluster map changes.
func (w *Write) SetGroups(groups, before []Group) {
	w.groups = groups
	w.before = before
	w.votes = nil
	w.addVoters(groups)
	w.addVoters(before)
}

func (w *Write) addVoters(groups []Group) {
	for _, g := range groups {
		w.votes = slices.Grow(w.votes, len(g.Nodes))
		for _, node := range g.Nodes {
			if w.vote(node) == nil {
				w.votes = append(w.votes, vote{node: node})
			}
		}
	}
}

func (w *Write) vote(node string) *vote {
	for i := range w.votes {
		if w.votes[i].node == node {
			return &w.votes[i]
		}
	}
	return nil
}

func (w *Write) begin(p Phase, b events.Version) {
	w.phase = p
	w.ballot = b
	if p != Accepting { // the answers will report the records anew
		w.newest = events.Record{}
		w.noValue = false
	}
	for i := range w.votes {
		w.votes[i] = vote{node: w.votes[i].node}
	}
}

// Read begins a phase that reads the records without requesting a promise.
func (w *Write) Read() { w.begin(Reading, events.Version{}) }

// Prepare begins a round with ballot b, which must be above [Write.HighestBallot].
func (w *Write) Prepare(b events.Version) { w.begin(Preparing, b) }

// Accept begins the accept phase with ballot b. Set attempt if the proposed record contains the effect of this write,
// and does not merely propagate an earlier one.
func (w *Write) Accept(b events.Version, attempt bool) {
	if attempt {
		w.attempts = append(w.attempts, b)
	}
	w.begin(Accepting, b)
}

// Phase returns the current phase.
func (w *Write) Phase() Phase { return w.phase }

// Ballot returns the ballot of the current phase.
func (w *Write) Ballot() events.Version { return w.ballot }

// HighestBallot returns the highest ballot in any answer. The next ballot must be higher.
func (w *Write) HighestBallot() events.Version { return w.highest }

// Attempted reports whether the write may have taken effect somewhere.
func (w *Write) Attempted() bool { return len(w.attempts) > 0 }

// Withdraw forgets the attempts. The caller must know that no node has stored any of them, and that none will.
func (w *Write) Withdraw() { w.attempts = nil }

// Missing lists the nodes that have not answered in this phase.
func (w *Write) Missing() []string {
	names := make([]string, 0, len(w.votes))
	for i := range w.votes {
		v := &w.votes[i]
		if v.result == Open && (w.phase != Accepting || w.owns(v.node)) {
			names = append(names, v.node)
		}
	}
	return names
}

// LacksValue reports whether all answers omitted the value of the newest record.
func (w *Write) LacksValue() bool { return w.noValue }

// Refused reports whether any node has rejected the current phase.
func (w *Write) Refused() bool {
	return slices.ContainsFunc(w.votes, func(v vote) bool { return v.result == Lost })
}

// Stored returns the owners that have accepted the current proposal.
func (w *Write) Stored() (names []string) {
	for i := range w.votes {
		if v := &w.votes[i]; w.phase == Accepting && v.result == Won {
			names = append(names, v.node)
		}
	}
	return names
}

func (w *Write) owns(node string) bool {
	return slices.ContainsFunc(w.groups, func(g Group) bool { return slices.Contains(g.Nodes, node) })
}

// Add records a node's answer to phase p of ballot b. It ignores stale and duplicate answers.
func (w *Write) Add(p Phase, b events.Version, a *events.Answer) {
	v := w.vote(a.Node)
	if p != w.phase || b != w.ballot || v == nil || v.result != Open {
		return
	}

	// Under is the ballot under which the node stores its record. The ballot in a rejection counts too, because the
	// next round must exceed it.
	version := a.Under()
	if version.Compare(w.highest) > 0 {
		w.highest = version
	}

	v.result = w.judge(a)
	v.next = a.Next
	if v.result == Won && p != Accepting {
		v.version = version
		w.keepNewest(a)
	}
}

// keepNewest keeps the record in a if it is the newest so far.
func (w *Write) keepNewest(a *events.Answer) {
	record := a.Record()
	// The answer gives the size of the value, but has left the value out.
	lacks := a.Bytes > int64(len(a.Value))
	order := record.Version.Compare(w.newest.Version)
	if order < 0 || !record.Known() {
		return
	}

	// Two records of one version differ only if the value has expired on one node, and left a tombstone.
	oneHasExpired := order == 0 && record.Deleted != w.newest.Deleted
	if a.HasEnded() || oneHasExpired {
		w.expiredVersion = record.Version
	}

	// A newer record always replaces w.newest. A record of the same version does so only if it has the value that was
	// missing so far.
	suppliesValue := w.noValue && !lacks
	if order > 0 || suppliesValue {
		w.newest = record
		w.noValue = lacks
	}
}

// HasExpired reports whether the newest record has expired on any node, either by that node's expiry clock or because
// only a tombstone remains there. It then counts as expired everywhere. An expiry that a read has found is remembered
// in later phases, because a node that answers a prepare does not check the expiry of its record.
func (w *Write) HasExpired() bool { return w.newest.Known() && w.expiredVersion == w.newest.Version }

// judge converts an answer to a vote in the current phase.
func (w *Write) judge(a *events.Answer) Result {
	switch a.Status {
	case events.StatusStored:
		if w.phase == Accepting {
			return Won
		}
	case events.StatusFound, events.StatusDeleted, events.StatusAbsent:
		if w.phase == Reading {
			return Won
		}
		// An earlier owner only reports its record, and does not compare it with the ballot as an owner does. A record
		// at or above the ballot would hide the proposal.
		if w.phase == Preparing && a.Under().Compare(w.ballot) < 0 {
			return Won
		}
	case events.StatusNotStored:
		// An earlier owner that no longer holds the key has nothing newer.
		if w.phase != Accepting && !w.owns(a.Node) {
			return Won
		}
	}
	return Lost
}

// Result returns the outcome of the current phase so far.
func (w *Write) Result() Result {
	groups := w.groups
	result := Won
	if w.phase != Accepting && len(w.before) > 0 {
		groups = slices.Concat(groups, w.before)
	}
	for _, g := range groups {
		switch w.count(g, func(v *vote) bool { return v.result == Won }) {
		case Lost:
			return Lost
		case Open:
			result = Open
		}
	}
	return result
}

// count returns Won if a quorum of g agrees, Lost if that has become impossible, and Open otherwise.
func (w *Write) count(g Group, agrees func(*vote) bool) Result {
	yes := 0
	open := 0
	for _, node := range g.Nodes {
		switch v := w.vote(node); {
		case v.result == Open:
			open++
		case agrees(v):
			yes++
		}
	}

	switch {
	case yes >= g.Need:
		return Won
	case yes+open < g.Need:
		return Lost
	}
	return Open
}

// Agreed reports whether a quorum of owners holds the newest record, or agrees that there is none. The record is then
// chosen, and a read may return it.
func (w *Write) Agreed() bool {
	return w.hasQuorums(func(v *vote) bool { return v.result == Won && v.version == w.newest.Version })
}

// NextPromised reports whether a quorum has promised the next ballot. The same coordinator may then skip the prepare
// phase in its next write of the key.
func (w *Write) NextPromised() bool { return w.hasQuorums(func(v *vote) bool { return v.next }) }

// hasQuorums reports whether a quorum of every current group agrees.
func (w *Write) hasQuorums(agrees func(*vote) bool) bool {
	return !slices.ContainsFunc(w.groups, func(g Group) bool { return w.count(g, agrees) != Won })
}

// Basis relates the newest record to the earlier attempts of a write.
type Basis int

const (
	Untouched Basis = iota // no attempt has taken effect: apply the write to the record
	Own                    // the record is from an attempt: complete that attempt
	Overtaken              // another write may have built on an attempt: the outcome is unknown
)

// Base returns the newest record that the acceptors reported, and its relation to the earlier attempts.
func (w *Write) Base() (events.Record, Basis) {
	// A record below the first attempt cannot contain the write. One that is above it, and is none of the attempts,
	// comes from another proposer, which may have read an attempt.
	switch v := w.newest.Version; {
	case len(w.attempts) == 0 || v.Compare(w.attempts[0]) < 0:
		return w.newest, Untouched
	case slices.Contains(w.attempts, v):
		return w.newest, Own
	}
	return w.newest, Overtaken
}
