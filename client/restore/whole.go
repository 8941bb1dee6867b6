package restore

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"dht/events"
)

// The undo of an author reverts each transaction of that author whole, or changes nothing. History labels the writes of
// a transaction, and the label says how many there are; see [events.Transaction].

// SplitError reports that an undo would revert only a part of a transaction. Such a plan has no steps. It wraps
// [events.ErrRefused].
type SplitError struct {
	Changed    [][]byte // the transaction's keys that were written since; [Options.Overwrite] reverts them too
	Unreadable [][]byte // those whose past or current values are unknown
	Expiring   [][]byte // those that need [Options.Expiring]
	Shared     [][]byte // those at which Overwrite would discard a part of a later transaction
	Missing    int      // the number of its writes that the undo has not selected
}

func (e *SplitError) Error() string {
	const intro = "the undo would revert only a part of a transaction, so it changes nothing: "
	switch {
	case len(e.Changed) > 0:
		return intro + someKeys(e.Changed) + " changed afterwards"
	case len(e.Shared) > 0:
		return intro + "a later transaction has changed " + someKeys(e.Shared) + " together with other keys"
	case len(e.Unreadable) > 0:
		return intro + someKeys(e.Unreadable) + " cannot be read"
	case len(e.Expiring) > 0:
		return intro + someKeys(e.Expiring) + " had a TTL"
	}
	return intro + fmt.Sprintf("the selection lacks %d of its writes", e.Missing)
}

func (e *SplitError) Unwrap() error { return events.ErrRefused }

func someKeys(keys [][]byte) string {
	if len(keys) == 1 {
		return fmt.Sprintf("%.200q", keys[0])
	}
	return fmt.Sprintf("%.200q and %d more", keys[0], len(keys)-1)
}

// transactions holds the transactions among the writes that a plan reverts.
type transactions struct {
	keys  map[events.Transaction][]string
	byKey map[string]*transactionKey
	later map[events.Transaction][]string // those that have written the author's keys since, and these keys
}

// transactionKey describes a key that some of those transactions have written.
type transactionKey struct {
	isLasting bool  // see [events.Transaction.IsLasting]
	expires   int64 // of the last of their values

	current state
	differs bool // from its past value
}

func (ts *transactions) note(t events.Transaction, key []byte, expires int64) {
	if ts.keys == nil {
		ts.keys = map[events.Transaction][]string{}
		ts.byKey = map[string]*transactionKey{}
	}

	// A write that a node has stored again is noted twice in a row.
	if keys := ts.keys[t]; len(keys) == 0 || keys[len(keys)-1] != string(key) {
		ts.keys[t] = append(keys, string(key))
	}

	k := cmp.Or(ts.byKey[string(key)], new(transactionKey))
	k.isLasting = k.isLasting || t.IsLasting()
	k.expires = expires
	ts.byKey[string(key)] = k
}

func (ts *transactions) noteLater(t events.Transaction, key []byte) {
	if ts.later == nil {
		ts.later = map[events.Transaction][]string{}
	}
	ts.later[t] = append(ts.later[t], string(key))
}

// shared returns the keys of the author's transactions that later ones have written together with foreign keys.
func (ts *transactions) shared() (keys [][]byte) {
	found := map[string]bool{}
	for t, ofLater := range ts.later {
		for _, key := range ofLater {
			found[key] = found[key] || (len(ofLater) < t.Keys() && ts.byKey[key] != nil)
		}
	}

	for _, key := range slices.Sorted(maps.Keys(found)) {
		if found[key] {
			keys = append(keys, []byte(key))
		}
	}
	return keys
}

func (ts *transactions) has(key []byte) bool { return ts.byKey[string(key)] != nil }

// noteCompared records how any key compares with its past.
func (ts *transactions) noteCompared(key []byte, current state, differs bool) {
	if k := ts.byKey[string(key)]; k != nil {
		k.current = current
		k.differs = differs
	}
}

// HasTransactions reports whether some of the writes that the plan reverts were part of a transaction.
func (p *Plan) HasTransactions() bool { return len(p.transactions.keys) > 0 }

// includesExpiring reports whether the plan may write key even if it had or has a TTL.
func (p *Plan) includesExpiring(key []byte) bool {
	k := p.transactions.byKey[string(key)]
	return p.options.Expiring || (k != nil && k.isLasting)
}

// findSplit returns what the plan leaves of the transactions for which it has steps, or nil if that is nothing.
func (p *Plan) findSplit(past *unknown) *SplitError {
	hasStep := map[string]bool{}
	for _, s := range p.steps {
		if p.transactions.has(s.Key) {
			hasStep[string(s.Key)] = true
		}
	}

	split := SplitError{Shared: p.transactions.shared()}
	left := map[string]bool{}
	for t, keys := range p.transactions.keys {
		if !slices.ContainsFunc(keys, func(key string) bool { return hasStep[key] }) {
			continue
		}
		split.Missing += max(t.Keys()-len(keys), 0)
		for _, key := range keys {
			if !hasStep[key] {
				left[key] = true
			}
		}
	}

	for _, key := range slices.Sorted(maps.Keys(left)) {
		p.explainLeft([]byte(key), past, &split)
	}
	if split.Missing+len(split.Changed)+len(split.Shared)+len(split.Unreadable)+len(split.Expiring) == 0 {
		return nil
	}
	return &split
}

// explainLeft adds a transaction's key that has no step to split, unless it needs none.
func (p *Plan) explainLeft(key []byte, past *unknown, split *SplitError) {
	k := p.transactions.byKey[string(key)]
	hasExpired := k.expires != 0 && k.expires <= p.expiryNow.UnixMilli()
	writtenLater, err := p.guard.isWrittenLater(key, k.current)

	switch {
	case err != nil, p.present.isUnavailable(key), past.hides(key):
		split.Unreadable = append(split.Unreadable, key)
	case hasExpired && !k.differs:
	case writtenLater:
		// That counts even if the key has its past value again: an account may have passed on what it had received.
		split.Changed = append(split.Changed, key)
	case k.differs:
		split.Expiring = append(split.Expiring, key)
	}
}
