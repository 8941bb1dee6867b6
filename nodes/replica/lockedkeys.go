package replica

import (
	"slices"
	"sync/atomic"
	"time"

	"dht/events"
	"dht/events/intent"
)

// The store lists a locked key by its intent. A listing or a count must describe it by its committed value instead, and
// omit it if it has none. An owner cannot tell from its own intent which value that is: the transaction may have been
// acknowledged already. So it reads the key as a client would, which waits for the transaction.

// listingDeadline returns until when a listing waits for locked keys. It leaves half of the time for the reply.
func (n *nodeUnderMap) listingDeadline(r *events.Request, begun time.Time) time.Time {
	resolver := n.waiters.resolver.Load()
	if resolver == nil {
		return begun
	}
	return begun.Add((*resolver).Deadline(r, begun).Sub(begun) / 2)
}

// settle calls then once, with keys in which each intent is replaced by the committed value, or is left out. It
// modifies keys. then may read from the store.
func (n *nodeUnderMap) settle(keys []events.KeyInfo, deadline time.Time, then func([]events.KeyInfo)) {
	var locked []*events.KeyInfo
	for i := range keys {
		if keys[i].Expires == events.IntentExpires {
			locked = append(locked, &keys[i])
		}
	}
	if len(locked) == 0 {
		then(keys)
		return
	}

	finish := func() {
		for _, k := range locked {
			if k.Expires == events.IntentExpires { // its get has failed
				*k = n.guessCommitted(k.Key)
			}
		}
		then(slices.DeleteFunc(keys, func(k events.KeyInfo) bool { return k.Key == nil }))
	}

	within := deadline.Sub(n.Clock.Now())
	if within <= 0 {
		finish()
		return
	}

	resolver := *n.waiters.resolver.Load()
	var unanswered atomic.Int32
	unanswered.Store(int32(len(locked)))
	for _, k := range locked {
		resolver.Head(k.Key, within, func(a events.Answer, err error) {
			switch {
			case err != nil:
			case a.Status == events.StatusFound:
				*k = events.KeyInfo{Key: k.Key, Version: a.Version, Expires: a.Expires, Bytes: max(a.Bytes, int64(len(a.Value)))}
			default:
				*k = events.KeyInfo{}
			}

			// This may be the store's goroutine, which must not read from the store.
			if unanswered.Add(-1) == 0 {
				resolver.Schedule(0, finish)
			}
		})
	}
}

// guessCommitted describes a key by what this node alone knows. The result is zero if the key does not exist.
func (n *nodeUnderMap) guessCommitted(key []byte) events.KeyInfo {
	record, err := n.Store.Get(key)
	if err != nil {
		return events.KeyInfo{Key: key}
	}

	if in, ok := parseIntent(&record); ok {
		// With several copies, or while the key moves, the transaction may have been acknowledged. It is safer to list
		// a key that does not exist than to hide one from a dump.
		mayBeCommitted := n.replicated() || n.Map.Ordinal(n.index, key) == 0
		creates := in.Undo.Update == events.UpdateDelete
		committed := in.State == intent.Committed || creates && mayBeCommitted

		record.Written = in.Outcome(committed).Written
		record, _ = in.Released(record, committed)
	}

	switch {
	case record.IsIntent(): // it is malformed
		return events.KeyInfo{Key: key, Version: record.Version}
	case !record.Live(n.ExpiryNow()):
		return events.KeyInfo{}
	}
	return events.KeyInfo{Key: key, Version: record.Writing(), Expires: record.Expires, Bytes: int64(len(record.Value))}
}
