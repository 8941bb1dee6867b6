package txn

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/paxos"
	"dht/nodes/replica"
)

// This file holds the keys of a transaction, so that other clients cannot change them during an attempt; see
// [replica.Holds]. Ordinary reads may wait behind a hold, so the attempt uses only raw ones.

// maxBytesWithHolds limits the values that are requested with the holds. All of those arrive at once, so larger ones
// are read afterwards, in batches.
const maxBytesWithHolds = 256 << 10

// readHeld holds keys, and is otherwise like readAll. The caller must call [attempts.endHolds], even after an error.
func (a *attempts) readHeld(keys [][]byte, memory *footprint) (map[string]*entry, error) {
	if a.priority.IsZero() {
		a.priority = a.newPriority()
	}

	answers, err := a.requestHolds(keys)
	if err != nil {
		return nil, err
	}

	// Read what the holds have not returned. A key whose coordinator has failed is read without a hold.
	isRead := func(key []byte) bool { return answers[string(key)].Status != "" }
	get := events.Request{Head: a.omitsValues, Raw: true}
	entries, err := a.readAll(slices.DeleteFunc(slices.Clone(keys), isRead), get, memory)
	if err != nil {
		return nil, err
	}

	for _, key := range keys {
		if answer, ok := answers[string(key)]; ok {
			entries[string(key)] = newEntry(key, answer)
			err = cmp.Or(err, memory.add(len(answer.Value), 0))
		} else if isIntent(&entries[string(key)].read) {
			return nil, coordinator.ErrConflict
		}
	}
	return entries, err
}

// newPriority returns a new version, whose time is set back by the age of the transaction; see
// [events.Request.Priority].
func (a *attempts) newPriority() events.Version {
	const timeBytes = 6 // a version begins with its time
	priority := a.node.Clock.Next()
	age := a.node.Clock.Now().Sub(a.begun)
	then := events.LastAt(priority.Time().Add(-age))
	copy(priority[:timeBytes], then[:])
	return priority
}

// requestHolds requests a hold on each key, and returns the complete answers that arrive in time.
func (a *attempts) requestHolds(keys [][]byte) (map[string]events.Answer, error) {
	hold := func(key []byte) events.Request {
		r := paxos.HoldKey(key)
		r.Shared = a.readOnly || a.onlyRead[string(key)]
		r.Head = a.omitsValues
		r.Keys = int32(len(keys))
		r.Limit = max(1, maxBytesWithHolds/min(len(keys), keysPerPart))
		return r
	}

	// A write needs the keys' coordinators anyway. But one that hangs must not fail a read, so that waits only until its
	// first holds may have expired.
	var wait time.Duration
	if a.readOnly {
		wait = a.holdTimeout(len(keys))
	}

	collected := &holdAnswers{omitsValues: a.omitsValues, byKey: make(map[string]events.Answer, len(keys))}
	a.held = keys[:0]
	for _, part := range partsOf(keys) {
		a.held = keys[:len(a.held)+len(part)]
		a.coordinator.Await(a.sendToEach(part, hold, wait, collected.add), wait)
		if isLarge(keys) && collected.foundBusy() {
			return nil, coordinator.ErrConflict
		}
	}
	return collected.take()
}

// holdAnswers collects the answers to the holds of one attempt. It is safe for concurrent use.
type holdAnswers struct {
	omitsValues bool // no values were requested

	mu     sync.Mutex
	byKey  map[string]events.Answer // nil after take
	stuck  error
	isBusy bool // a key has stayed locked or held for too long
}

// add keeps a copy of an answer, if it is complete and in time.
func (h *holdAnswers) add(key []byte, answer events.Answer, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()

	lacksValue := !h.omitsValues && answer.Bytes > int64(len(answer.Value))
	switch {
	case h.byKey == nil, lacksValue:
	case err == nil:
		answer.Value = bytes.Clone(answer.Value)
		h.byKey[string(key)] = answer
	case replica.IsStuck(err):
		h.stuck = err
	case errors.Is(err, events.ErrBusy):
		h.isBusy = true
	}
}

func (h *holdAnswers) foundBusy() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.isBusy
}

// take returns the answers so far, and an error if a key stays locked until a node is back.
func (h *holdAnswers) take() (map[string]events.Answer, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	answers := h.byKey
	h.byKey = nil
	return answers, h.stuck
}

// holdTimeout returns how long a hold lasts at most, in a transaction with so many keys.
func (a *attempts) holdTimeout(keys int) time.Duration {
	period := replica.HoldTimeout(a.node.IntentPatience(), a.node.Members().MaxDistance(a.node.Clock.Now()))
	return time.Duration(replica.Periods(keys)) * period
}

// endHolds ends the holds of an attempt with the given outcome, except on the keys that it has written.
func (a *attempts) endHolds(entries map[string]*entry, outcome error) {
	if a.held == nil {
		return
	}
	if outcome == nil {
		isWritten := func(key []byte) bool { return entries[string(key)].written }
		a.held = slices.DeleteFunc(slices.Clone(a.held), isWritten)
	}

	timeout := a.holdTimeout(len(a.held))
	ended := a.sendToEach(a.held, paxos.EndHold, 0, func([]byte, events.Answer, error) {}) // after a failure, it expires
	a.held = nil

	// Another attempt follows a conflict, and a late request would end the hold of that one.
	if errors.Is(outcome, coordinator.ErrConflict) {
		a.coordinator.Await(ended, timeout/2)
	}
}

// sendToEach sends an update with the transaction's priority for each of keys. It returns a channel that is
// closed after the last reply. See [coordinator.Coordinator.Do] for within.
func (a *attempts) sendToEach(keys [][]byte, request func(key []byte) events.Request, within time.Duration,
	reply func(key []byte, answer events.Answer, err error)) <-chan struct{} {
	answered := make(chan struct{})
	if len(keys) == 0 {
		close(answered)
		return answered
	}

	var unanswered atomic.Int32
	unanswered.Store(int32(len(keys)))
	a.coordinator.Coalesce(func() {
		for _, key := range keys {
			r := request(bytes.Clone(key)) // the request may outlive the transaction's buffers
			r.Priority = a.priority
			r.Level = ReadLevel(a.level)
			a.coordinator.Do(events.OpUpdate, r, within, func(answer events.Answer, err error) {
				reply(r.Key, answer, err)
				if unanswered.Add(-1) == 0 {
					close(answered)
				}
			})
		}
	})
	return answered
}

// passHolds lets r, an update of the commit, pass the attempt's own holds and those of younger transactions.
func (a *attempts) passHolds(r *events.Request) {
	if a.held != nil {
		r.Raw = true
		r.Priority = a.priority
	}
}

// isIntent reports whether a raw read has found an intent.
func isIntent(a *events.Answer) bool {
	return a.Status == events.StatusFound && a.Expires == events.IntentExpires
}
