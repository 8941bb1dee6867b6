package feed

import (
	"slices"
	"time"

	"dht/events"
)

const (
	maxRecentKeys   = 65_536   // keys whose last change or open votes are remembered
	maxCandidates   = 16_384   // open versions of one key
	maxPendingBytes = 64 << 20 // of the values of open votes

	readAfter     = 500 * time.Millisecond // a write without a quorum of votes is then looked up
	readInterval  = time.Second            // between reads of one key
	giveUpAfter   = 10 * time.Second       // on a write that is neither chosen nor replaced
	suspectWithin = 3 * time.Second        // a suspect copy must turn out to be a change, or a loss is reported
)

// State is what a quorum read found under a key.
type State struct {
	Version events.Version // of the value or tombstone; zero if unknown
	Live    bool
	Err     error // why the key could not be read
}

// learner turns votes into changes. A [Vote] is one owner's report that it has stored a record, and each node sends its
// votes to the subscriber in a stream of messages.
//
// A version is chosen once a quorum of the key's owners has voted for it under one ballot. Until it is reported, it is
// a [candidate], and its votes are open. The learner reports the changes of one key in the order of their versions,
// each once. A version whose quorum arrives after that of a newer one is skipped.
//
// A chosen write always has a vote in some intact stream, but its other votes may be in streams that have lost
// messages. So a write that stays short of a quorum is decided by reading the key.
//
// Not every chosen version is a change: owners also vote when they merely receive a copy of an old record. So each
// candidate is in one of three states, which [Follower.vote] and further votes decide:
//
//	state     for example                                its key is read    it is a loss
//	new       a client's put or delete                   after readAfter    after giveUpAfter
//	suspect   a copy whose write may have been in a gap  never              after suspectWithin
//	neither   any other copy                             never              never
//
// A chosen put or delete is reported only if it, or an older candidate that it replaces, is new. A chosen expiry is
// reported in any state.
//
// A quorum of [Vote.Tentative] votes does not choose an expiry, because the remaining owner may be the proposer of a
// renewal. It also takes the votes of all owners that the subscriber can hear, or the vote of a write that has found the
// value expired. Otherwise the expiry is new, so that a read decides.
//
// An expiry is unsure if its key is moving: the value has expired on one node, but another may have replaced it before.
// It is also unsure on a node that is writing the key. Such a vote never counts toward a quorum. It arrives as new, so
// that a read confirms it, unless [Handler.Lacks] reports that the subscriber has the change already.
type learner struct {
	changed func(Change)
	// unheard returns how many owners of a key have broken streams.
	unheard func(key []byte) int

	keys    map[string]*keyState
	order   []string             // the names in keys, oldest first, for eviction
	pending map[string]*keyState // those with a candidate that must be decided
	bytes   int                  // of the candidates' values
}

// keyState is what the learner remembers of one key.
type keyState struct {
	decided    position      // of the last change that was reported
	candidates []*candidate  // newer versions, in ascending order
	readAt     time.Duration // when due last returned the key
}

// position orders the changes of a key. The expiry of a value follows its put.
type position struct {
	version events.Version
	gone    bool // a delete or an expiry
}

func positionOf(c *Change) position { return position{c.Version, c.Type != events.EventPut} }

func (p position) compare(q position) int {
	switch order := p.version.Compare(q.version); {
	case order != 0 || p.gone == q.gone:
		return order
	case p.gone:
		return 1
	}
	return -1
}

// candidate is a version of a key that has votes, and has not been reported.
type candidate struct {
	Change
	voters    []voter
	since     time.Duration // when its first vote arrived
	copyVotes int           // owners that lacked it before a read or repair
	quorum    bool          // some ballot has a quorum of votes
	isNew     bool          // it was not chosen before the subscription, so it is a change once it is chosen
	suspect   bool          // it is a copy whose write may be hidden in a gap of some stream
	isWritten bool          // some vote is for a write, rather than for a copy or a tentative expiry

	// refutable marks an unsure expiry of a key with one copy. If a read finds a newer tombstone, the value was replaced
	// and has not expired. With several copies that proves nothing, since a read of an expired value writes a tombstone.
	refutable bool
}

// isPending reports whether c must be decided, because it is a change or may turn out to be one.
func (c *candidate) isPending() bool { return c.isNew || c.suspect }

type voter struct {
	node   string
	ballot events.Version
}

func (l *learner) reset() {
	l.keys = map[string]*keyState{}
	l.pending = map[string]*keyState{}
	l.order = nil
	l.bytes = 0
}

// add counts a vote. isNew says that its version was certainly not chosen before the subscription, and suspect that it
// is a copy whose write the subscriber may have missed. withinLimits is false if the learner holds too much, or has had
// to forget a vote that matters. The caller must then report a loss and reset the learner.
func (l *learner) add(v *Vote, isNew, suspect bool, now time.Duration) (withinLimits bool) {
	k, nothingLost := l.stateOf(v.Key, now)
	// A late vote for a change that has been reported, or for an older one.
	if positionOf(&v.Change).compare(k.decided) <= 0 {
		return nothingLost
	}

	i, found := slices.BinarySearchFunc(k.candidates, positionOf(&v.Change),
		func(c *candidate, p position) int { return positionOf(&c.Change).compare(p) })
	if !found {
		k.candidates = slices.Insert(k.candidates, i, &candidate{Change: v.Change, since: now, suspect: suspect})
		l.bytes += len(v.Value)
	}
	c := k.candidates[i]
	// Only some votes carry the value.
	if c.Value == nil && v.Value != nil {
		c.Value = v.Value
		c.Touch = v.Touch
		l.bytes += len(v.Value)
	}

	c.count(v)
	c.isNew = c.isNew || isNew
	switch {
	case c.quorum && c.Type == events.EventExpire && !c.isWritten && len(c.voters) < v.Owners-l.unheard(v.Key):
		c.isNew = true
		l.pending[string(v.Key)] = k
	case c.quorum && (c.Type == events.EventExpire || k.hasNews(i)):
		l.decide(k, i)
	case c.isPending():
		l.pending[string(v.Key)] = k
	}
	return nothingLost && l.bytes <= maxPendingBytes && len(k.candidates) <= maxCandidates
}

// count adds a vote to the candidate. Each node counts once for each ballot.
func (c *candidate) count(v *Vote) {
	if v.Kind == Unsure {
		c.refutable = v.Owners == 0 // the voter decides alone
		return
	}

	c.isWritten = c.isWritten || v.Kind == Write && !v.Tentative
	if slices.Contains(c.voters, voter{v.Node, v.Ballot}) {
		return
	}
	c.voters = append(c.voters, voter{v.Node, v.Ballot})

	agree := 0
	// A quorum is a majority of the owners, or this one vote if Owners is 0.
	need := v.Owners/2 + 1
	for _, other := range c.voters {
		if other.ballot == v.Ballot {
			agree++
		}
	}

	if v.Kind == Copy {
		c.copyVotes++
	}
	c.quorum = c.quorum || agree >= need
	// If so many owners lacked the record that the rest are no quorum, it was not chosen before, and choosing it is a
	// change. For example, that takes 2 of 3 owners. If Owners is 0, the voter decides alone, and any vote is new.
	c.isNew = c.isNew || v.Owners-c.copyVotes < need
}

// hasNews reports whether choosing candidate i changes the key for the subscriber: it is new, or replaces one that is.
func (k *keyState) hasNews(i int) bool {
	return slices.ContainsFunc(k.candidates[:i+1], func(c *candidate) bool { return c.isNew })
}

// stateOf returns the state of a key, and evicts the oldest key if necessary. nothingLost is false if the evicted key
// had open votes that may be a change.
func (l *learner) stateOf(key []byte, now time.Duration) (k *keyState, nothingLost bool) {
	k = l.keys[string(key)]
	if k != nil {
		return k, true
	}

	nothingLost = true
	if len(l.order) >= maxRecentKeys {
		oldest := l.keys[l.order[0]]
		// Even an expiry that is not pending is reported if its other votes still arrive.
		nothingLost = !slices.ContainsFunc(oldest.candidates, func(c *candidate) bool {
			recentExpiry := c.Type == events.EventExpire && now-c.since < giveUpAfter
			return c.isPending() || recentExpiry
		})
		l.drop(oldest, len(oldest.candidates))
		delete(l.keys, l.order[0])
		l.order = l.order[1:]
	}

	name := string(key)
	k = &keyState{}
	l.keys[name] = k
	l.order = append(l.order, name)
	return k, nothingLost
}

// decide reports candidate i, and drops it with the older ones.
func (l *learner) decide(k *keyState, i int) {
	change := k.candidates[i].Change
	k.decided = positionOf(&change)

	// The read that confirms an expiry leaves a tombstone, which is no delete.
	isTombstone := change.Type == events.EventDelete && !k.candidates[i].isWritten
	if isTombstone && i > 0 && k.candidates[i-1].Type == events.EventExpire {
		change = k.candidates[i-1].Change
	}

	l.drop(k, i+1)
	l.changed(change)
}

// drop removes the first n candidates of a key.
func (l *learner) drop(k *keyState, n int) {
	if n == 0 {
		return
	}
	for _, c := range k.candidates[:n] {
		l.bytes -= len(c.Value)
	}

	key := k.candidates[0].Key
	k.candidates = slices.Delete(k.candidates, 0, n)
	if !slices.ContainsFunc(k.candidates, (*candidate).isPending) {
		delete(l.pending, string(key))
	}
}

// overdue reports whether some vote has been open for so long that it counts as a possible loss.
func (l *learner) overdue(now time.Duration) bool {
	for _, k := range l.pending {
		for _, c := range k.candidates {
			switch age := now - c.since; {
			case c.isNew && age > giveUpAfter:
				return true
			case !c.isNew && c.suspect && age > suspectWithin && !k.repeatsRemoval(c):
				return true
			}
		}
	}
	return false
}

// repeatsRemoval reports whether c is a tombstone of a key that was last reported as gone. It then changes nothing for
// the subscriber, although its version is new: a tombstone gets a new one whenever it is written back.
func (k *keyState) repeatsRemoval(c *candidate) bool {
	return k.decided.gone && c.Type == events.EventDelete
}

// clearRepeatedRemovals ends the suspicion of such tombstones. It waits until the vote for a put that one of them has
// replaced can no longer arrive.
func (l *learner) clearRepeatedRemovals(now time.Duration) {
	for key, k := range l.pending {
		for _, c := range k.candidates {
			if k.repeatsRemoval(c) && now-c.since > giveUpAfter {
				c.suspect = false
			}
		}
		if !slices.ContainsFunc(k.candidates, (*candidate).isPending) {
			delete(l.pending, key)
		}
	}
}

// due returns the keys that should be read now, because they have a new candidate whose first vote arrived no later
// than the time cutoff.
func (l *learner) due(now, cutoff time.Duration) (keys [][]byte) {
	for key, k := range l.pending {
		waiting := func(c *candidate) bool { return c.isNew && c.since <= cutoff }
		if (k.readAt == 0 || now-k.readAt >= readInterval) && slices.ContainsFunc(k.candidates, waiting) {
			k.readAt = now
			keys = append(keys, []byte(key))
		}
	}
	return keys
}

// resolve applies the result of a read that [learner.due] asked for.
func (l *learner) resolve(key []byte, s State) {
	k := l.pending[string(key)]
	if k == nil {
		return
	}

	// Find the newest candidate that the read confirms, or shows to be obsolete.
	for i, c := range slices.Backward(k.candidates) {
		if c.isConfirmedBy(s, k.readAt) {
			// Without news it is only a copy so far. It stays, because a later vote may still show it to be a change.
			if k.hasNews(i) {
				l.decide(k, i)
			}
			return
		}
		if c.Version.Compare(s.Version) < 0 { // replaced by a write that has votes of its own
			l.drop(k, i+1)
			return
		}
	}
}

// isConfirmedBy reports whether a read that began at readAt, and found s, shows that c is chosen.
func (c *candidate) isConfirmedBy(s State, readAt time.Duration) bool {
	if c.Type == events.EventPut {
		return s.Live && c.Version == s.Version
	}

	// A delete or an expiry cannot be matched by version, because a tombstone gets a new one whenever it is written
	// back. It suffices that the key was absent after the first vote.
	refuted := c.refutable && c.Version.Compare(s.Version) < 0
	return !s.Live && c.since <= readAt && !refuted
}
