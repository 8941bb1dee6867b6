package quorum

import (
	"slices"

	"dht/events"
)

// Group is owners of a key of which Need must agree: those of one cluster map.
type Group struct {
	Nodes []string
	Need  int
}

// Needed is how many of so many owners must agree at a level; more than half unless it
// says otherwise.
func Needed(l events.Level, owners int) int {
	switch l {
	case events.LevelOne:
		return 1
	case events.LevelAll:
		return owners
	}
	return owners/2 + 1
}

// Write brings one write of a key to its owners where there are several copies:
// what its coordinator knows of the present phase, and of the attempts before. It is
// the proposer's half of Paxos for one register whose ballots are the records'
// versions (Lamport, "Paxos Made Simple", 2001; Rystsov, "CASPaxos", 2018).
//
// Whoever drives it says who the owners are, begins a phase, sends it to [Write.Missing], hands in what
// comes, and goes on when [Write.Verdict] says so: [Write.Prepare], then
// [Write.Base] says on what the write is to be computed, then [Write.Accept]. A round
// that is lost is followed by another one, above [Write.Heard]. It is not safe for
// concurrent use.
type Write struct {
	groups []Group
	before []Group // owners by earlier maps, which may hold something newer, and store nothing new
	votes  []vote  // of the groups' nodes, each once, then of those before
	phase  Phase
	ballot events.Version // of this phase
	newest events.Record  // of those that voted for it
	lacks  bool           // nobody has given its value yet
	ended  events.Version // of the record whose time has come, as some node has said in any phase

	attempts []events.Version // records that may stand somewhere, the oldest first
	heard    events.Version
}

// Phase is what the nodes are asked at the moment.
type Phase int

const (
	Reading   Phase = iota // what is recorded?
	Preparing              // and will you store nothing older than this?
	Accepting              // store this
)

// Verdict says what has become of a phase.
type Verdict int

const (
	Open Verdict = iota
	Won          // enough nodes have agreed
	Lost         // they cannot any more
)

// vote is what one node has answered in this phase.
type vote struct {
	node    string
	verdict Verdict
	version events.Version // of its record
	next    bool           // it has promised the next stamp, too
}

// SetGroups says whose agreement is wanted: that of all groups. As many of each group
// before must say what they hold, which may be newer than what the owners do. It may change
// with the cluster map, between two rounds.
func (w *Write) SetGroups(groups, before []Group) {
	w.groups, w.before, w.votes = groups, before, nil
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
	w.phase, w.ballot = p, b
	for i := range w.votes {
		w.votes[i] = vote{node: w.votes[i].node}
	}
}

// Read asks what is recorded, and for no promise.
func (w *Write) Read() {
	w.newest, w.lacks = events.Record{}, false
	w.begin(Reading, events.Version{})
}

// Prepare begins a round with ballot b, which is above [Write.Heard].
func (w *Write) Prepare(b events.Version) {
	w.newest, w.lacks = events.Record{}, false
	w.begin(Preparing, b)
}

// Accept asks the owners to store the record of version b. attempt says that it has
// the effect of the write, and not only an earlier one's: then b is an attempt.
func (w *Write) Accept(b events.Version, attempt bool) {
	if attempt {
		w.attempts = append(w.attempts, b)
	}
	w.begin(Accepting, b)
}

// Phase is what is asked, and Ballot under which version.
func (w *Write) Phase() Phase { return w.phase }

// Ballot is the version of the present phase.
func (w *Write) Ballot() events.Version { return w.ballot }

// Heard is the newest version that any node has named: the next ballot is above it.
func (w *Write) Heard() events.Version { return w.heard }

// Attempted reports whether the write may have taken effect somewhere.
func (w *Write) Attempted() bool { return len(w.attempts) > 0 }

// Withdraw forgets the attempts. The caller must know that no node has stored any of them, and that none will.
func (w *Write) Withdraw() { w.attempts = nil }

// Missing lists the nodes that have not answered in this phase.
func (w *Write) Missing() []string {
	names := make([]string, 0, len(w.votes))
	for i := range w.votes {
		v := &w.votes[i]
		if v.verdict == Open && (w.phase != Accepting || w.owns(v.node)) {
			names = append(names, v.node)
		}
	}
	return names
}

// Lacks reports whether nobody has given the value of the newest record: a node may leave
// it out.
func (w *Write) Lacks() bool { return w.lacks }

// Refused reports whether some node has answered, and does not agree.
func (w *Write) Refused() bool {
	return slices.ContainsFunc(w.votes, func(v vote) bool { return v.verdict == Lost })
}

// Stored lists the owners that have stored the present record.
func (w *Write) Stored() (names []string) {
	for i := range w.votes {
		if v := &w.votes[i]; w.phase == Accepting && v.verdict == Won {
			names = append(names, v.node)
		}
	}
	return names
}

func (w *Write) owns(node string) bool {
	return slices.ContainsFunc(w.groups, func(g Group) bool { return slices.Contains(g.Nodes, node) })
}

// Add takes a node's answer to the phase of ballot b. What comes late or twice
// changes nothing.
func (w *Write) Add(p Phase, b events.Version, a *events.Answer) {
	v := w.vote(a.Node)
	if p != w.phase || b != w.ballot || v == nil || v.verdict != Open {
		return
	}
	version := a.Under()
	if version.Compare(w.heard) > 0 {
		w.heard = version
	}
	v.verdict, v.next = w.judge(a), a.Next
	if v.verdict == Won && p != Accepting {
		v.version = version
		w.take(a)
	}
}

// take notes the record that a node has, if it is the newest.
func (w *Write) take(a *events.Answer) {
	record, lacks := a.Record(), a.Bytes > int64(len(a.Value))
	order := record.Version.Compare(w.newest.Version)
	if order < 0 || !record.Known() {
		return
	}
	if a.HasEnded() || order == 0 && record.Deleted != w.newest.Deleted {
		w.ended = record.Version
	}
	if order > 0 || w.lacks && !lacks {
		w.newest, w.lacks = record, lacks
	}
}

// Ended reports whether a node has said that the time of the newest record has come: by its calendar, or as it has
// nothing but a tombstone left of it. Then it has come for all. What a read has shown still counts in the round that
// follows, because a promise comes with the record as it is.
func (w *Write) Ended() bool { return w.newest.Known() && w.ended == w.newest.Version }

// judge says whether an answer is a vote for the phase.
func (w *Write) judge(a *events.Answer) Verdict {
	switch a.Status {
	case events.StatusStored:
		if w.phase == Accepting {
			return Won
		}
	case events.StatusFound, events.StatusDeleted, events.StatusAbsent:
		// A record as new as the ballot, of a node that promises nothing, hides what
		// would be written.
		if w.phase == Reading || w.phase == Preparing && a.Under().Compare(w.ballot) < 0 {
			return Won
		}
	case events.StatusNotStored:
		if w.phase != Accepting && !w.owns(a.Node) {
			return Won
		}
	}
	return Lost
}

// Verdict says what has become of the phase.
func (w *Write) Verdict() Verdict {
	groups, verdict := w.groups, Won
	if w.phase != Accepting && len(w.before) > 0 {
		groups = slices.Concat(groups, w.before)
	}
	for _, g := range groups {
		verdict = worse(verdict, w.count(g, func(v *vote) bool { return v.verdict == Won }))
	}
	return verdict
}

func worse(a, b Verdict) Verdict {
	switch {
	case a == Lost || b == Lost:
		return Lost
	case a == Open || b == Open:
		return Open
	}
	return Won
}

// count says whether as many nodes of a group agree as must.
func (w *Write) count(g Group, agrees func(*vote) bool) Verdict {
	yes, open := 0, 0
	for _, node := range g.Nodes {
		switch v := w.vote(node); {
		case v.verdict == Open:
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

// Agreed reports whether enough owners hold exactly the newest record, or all of
// these nothing: then it stands, and a read may return it.
func (w *Write) Agreed() bool {
	for _, g := range w.groups {
		if w.count(g, func(v *vote) bool { return v.verdict == Won && v.version == w.newest.Version }) != Won {
			return false
		}
	}
	return true
}

// Granted reports whether enough owners have promised the next stamp: then the next
// write of the key by the same coordinator may begin with [Write.Accept].
func (w *Write) Granted() bool {
	for _, g := range w.groups {
		if w.count(g, func(v *vote) bool { return v.next }) != Won {
			return false
		}
	}
	return true
}

// Basis says what the newest record means to a write that was attempted before.
type Basis int

const (
	Untouched Basis = iota // no attempt has taken effect: the write is computed on the record
	Own                    // the record is that of an attempt, which is to be finished
	Overtaken              // somebody may have built on an attempt: what became of it nobody can say
)

// Base is the newest record that the owners know, and what it means.
func (w *Write) Base() (events.Record, Basis) {
	switch v := w.newest.Version; {
	case len(w.attempts) == 0 || v.Compare(w.attempts[0]) < 0:
		return w.newest, Untouched
	case slices.Contains(w.attempts, v):
		return w.newest, Own
	}
	return w.newest, Overtaken
}
