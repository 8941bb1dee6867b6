package replica

import (
	"bytes"
	"slices"
	"sync/atomic"
	"time"

	"dht/events"
	"dht/events/intent"
)

// The store lists a locked key by its intent. A listing or a count must describe it by its committed value instead, and
// omit it if it has none. An owner cannot tell from its own intent which value that is: the transaction may have been
// acknowledged already. So it finds out in two steps:
//
//  1. It waits for each transaction to finish, unless the primary shows that there has been no commit yet. A get of
//     each key would do too, but thousands of waiting gets would starve a large transaction, or abort it.
//  2. It reads its own records again. A key that still has the intent of a finished transaction needs a get.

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
	s := &settlement{node: n, deadline: deadline, transactions: map[events.Version]*lockingTransaction{}}
	for i := range keys {
		if keys[i].Expires == events.IntentExpires {
			s.add(&keys[i])
		}
	}
	if len(s.locked) == 0 {
		then(keys)
		return
	}

	s.awaitTransactions(func() {
		s.describeKeys(func() { then(slices.DeleteFunc(keys, func(k events.KeyInfo) bool { return k.Key == nil })) })
	})
}

// settlement is one call of [nodeUnderMap.settle].
type settlement struct {
	node         *nodeUnderMap
	deadline     time.Time
	locked       []*events.KeyInfo
	transactions map[events.Version]*lockingTransaction // by ID
	order        []*lockingTransaction
}

// lockingTransaction is a transaction that locks listed keys.
type lockingTransaction struct {
	id      events.Version
	primary []byte
	outlook Outlook
}

// Outlook is what an owner has found out about a transaction.
type Outlook int

const (
	MayHaveCommitted Outlook = iota // its primary cannot be read, or stays staged
	Undecided                       // it had not committed when it was looked up
	Committed                       // and has not released all of its keys
	Ended                           // its primary is free
)

func (s *settlement) add(k *events.KeyInfo) {
	s.locked = append(s.locked, k)
	record, _ := s.node.Store.Get(k.Key) // a damaged record is no intent
	if in, ok := parseIntent(&record); ok && s.transactions[in.Transaction] == nil {
		t := &lockingTransaction{id: in.Transaction, primary: bytes.Clone(in.Primary)}
		s.transactions[t.id] = t
		s.order = append(s.order, t)
	}
}

// each starts n requests if there is time left, and calls then when all have called done.
func (s *settlement) each(n int, start func(r Resolver, i int, within time.Duration, done func()), then func()) {
	within := s.deadline.Sub(s.node.Clock.Now())
	if n == 0 || within <= 0 {
		then()
		return
	}

	resolver := *s.node.waiters.resolver.Load()
	var unanswered atomic.Int32
	unanswered.Store(int32(n))
	for i := range n {
		start(resolver, i, within, func() {
			// This may be the store's goroutine, which must not read from the store.
			if unanswered.Add(-1) == 0 {
				resolver.Schedule(0, then)
			}
		})
	}
}

// awaitTransactions is step 1.
func (s *settlement) awaitTransactions(then func()) {
	s.each(len(s.order), func(r Resolver, i int, within time.Duration, done func()) {
		t := s.order[i]
		r.AwaitCommitted(t.id, t.primary, within, func(o Outlook) {
			t.outlook = o
			done()
		})
	}, then)
}

// describeKeys is step 2.
func (s *settlement) describeKeys(then func()) {
	var lagging []*events.KeyInfo
	var names [][]byte // because the description of a key that does not exist has none
	for _, k := range s.locked {
		key := k.Key
		record, err := s.node.Store.Get(key)
		if err != nil {
			*k = events.KeyInfo{Key: key}
			continue
		}

		// A transaction that is not known from step 1 has begun after the listing.
		in, _ := parseIntent(&record)
		outlook := Undecided
		if t := s.transactions[in.Transaction]; t != nil {
			outlook = t.outlook
		}

		*k = s.node.describeCommitted(key, record, outlook)
		if record.IsIntent() && outlook == Ended {
			lagging = append(lagging, k)
			names = append(names, key)
		}
	}

	s.each(len(lagging), func(r Resolver, i int, within time.Duration, done func()) {
		r.Head(names[i], within, func(a events.Answer, err error) {
			switch {
			case err != nil:
			case a.Status == events.StatusFound:
				size := max(a.Bytes, int64(len(a.Value)))
				*lagging[i] = events.KeyInfo{Key: names[i], Version: a.Version, Expires: a.Expires, Bytes: size}
			default:
				*lagging[i] = events.KeyInfo{}
			}
			done()
		})
	}, then)
}

// describeCommitted describes a key by its local record. The result is zero if the key does not exist. outlook
// applies if the record is an intent.
func (n *nodeUnderMap) describeCommitted(key []byte, record events.Record, outlook Outlook) events.KeyInfo {
	if in, ok := parseIntent(&record); ok {
		// With several copies, or while the key moves, the transaction may have been acknowledged. It is safer to list
		// a key that does not exist than to hide one from a dump.
		mayBeCommitted := outlook != Undecided && (n.replicated() || n.Map.Ordinal(n.index, key) == 0)
		creates := in.Undo.Update == events.UpdateDelete
		committed := outlook == Committed || in.State == intent.Committed || creates && mayBeCommitted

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
