package coordinator

import (
	"bytes"
	"errors"
	"slices"
	"sync"
	"time"

	"dht/events"
	"dht/events/intent"
	"dht/nodes/replica"
)

// This file resolves the intents of a transaction whose node seems to have failed. The primary's intent shows what to
// do:
//
//   - If it is missing, the transaction has aborted. A committed primary would still be there, because it is released
//     last.
//   - If its state is Staged, the transaction has committed if all its keys are locked, and is aborted otherwise.
//   - If its state is Pending or Unordered, the transaction is undecided, and is aborted now.
//   - If its state is Committed, the key gets its new record. If that is the primary itself, the secondaries are
//     released first.

// lockedKey is a key that is being resolved.
type lockedKey struct {
	*keyIntent
	done func(error)
}

// lookups lets the keys of one transaction share the read of its primary. That has the names of all keys, so a read for
// each would take time in proportion to the square of their number. It is safe for concurrent use.
type lookups struct {
	mu      sync.Mutex
	waiting map[events.Version][]lockedKey // by transaction, while its primary is being read
}

// join adds key to those that wait for its primary, and reports whether the caller must read that.
func (l *lookups) join(key lockedKey) (isFirst bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.waiting[key.Transaction] = append(l.waiting[key.Transaction], key)
	return len(l.waiting[key.Transaction]) == 1
}

// take removes and returns the keys that wait for the primary of a transaction.
func (l *lookups) take(id events.Version) []lockedKey {
	l.mu.Lock()
	defer l.mu.Unlock()
	keys := l.waiting[id]
	delete(l.waiting, id)
	return keys
}

// Resolve resolves the intents of keys in the background.
func (t transactions) Resolve(keys ...[]byte) {
	k := intentKeys{coord: t.coord, level: events.LevelQuorum}
	k.forEach(len(keys), func(i int, done func(error)) {
		// An error must not stop the other keys. The next request that meets the intent tries again.
		k.resolve(keys[i], func(err error) {
			t.noteFailure(keys[i], err)
			done(nil)
		})
	}, func(error) {})
}

// noteFailure lets the node's status count a key that could not be resolved. A conflict only means that another node
// was faster, and the status already reports the keys that wait for a node which is down.
func (t transactions) noteFailure(key []byte, err error) {
	node := t.coord.Node
	if err == nil || errors.Is(err, ErrConflict) {
		return
	}

	awaitsNode := errors.Is(err, events.ErrOwnerOffline) && len(node.Members().Down(node.Clock.Now())) > 0
	if !awaitsNode {
		node.NoteUnresolved(key)
	}
}

// resolve releases the intent of key, if it has one.
//
// A key may join a read of the primary that began before its own intent was found. What that read shows still holds: a
// commit and an abort are final, and any other outcome is decided by a conditional write to the primary.
func (k intentKeys) resolve(key []byte, done func(error)) {
	k.read(key, done, func(in *keyIntent) {
		switch lookups := &k.coord.lookups; {
		case in == nil:
			done(nil)
		case in.Transaction.IsZero(): // it is malformed, and its own primary
			k.abort(in, done)
		case lookups.join(lockedKey{in, done}):
			failed := func(err error) { allDone(lookups.take(in.Transaction))(err) }
			k.find(in, in.Primary, failed, func(primary *keyIntent) {
				k.resolveBy(primary, lookups.take(in.Transaction))
			})
		}
	})
}

// resolveBy releases keys of one transaction, according to the intent of its primary, which is nil if there is none.
func (k intentKeys) resolveBy(primary *keyIntent, keys []lockedKey) {
	isPrimary := func(in lockedKey) bool { return bytes.Equal(in.key, in.Primary) }
	switch {
	case primary == nil:
		k.releaseEach(keys, asAborted)
	case primary.State == intent.Staged:
		k.resolveStaged(primary, allDone(keys))
	case primary.State != intent.Committed && k.mayBeLocking(primary):
		allDone(keys)(nil)
	case primary.State != intent.Committed:
		k.abort(primary, allDone(keys))
	case slices.ContainsFunc(keys, isPrimary):
		k.complete(primary, allDone(keys))
	default:
		k.releaseEach(keys, asCommitted)
	}
}

// mayBeLocking reports whether an undecided transaction has so many keys that it may still be locking them. An abort
// would then keep it from ever committing beside other clients. A wrong clock only shortens this grace or doubles it.
func (k intentKeys) mayBeLocking(primary *keyIntent) bool {
	node := k.coord.Node
	periods := replica.Periods(1 + len(primary.Secondaries))
	now := node.Clock.Now()
	age := now.Sub(primary.Transaction.Time()).Abs()

	isYoung := periods > 1 && age < time.Duration(periods)*node.IntentPatience()
	return isYoung && !node.Members().LostSince(now.Add(-age), now)
}

func (k intentKeys) releaseEach(keys []lockedKey, committed bool) {
	k.coord.Coalesce(func() {
		for _, key := range keys {
			k.release(key.keyIntent, committed, key.done)
		}
	})
}

// allDone returns a function that passes one outcome to all keys.
func allDone(keys []lockedKey) func(error) {
	return func(err error) {
		for _, key := range keys {
			key.done(err)
		}
	}
}
