package coordinator

import (
	"bytes"
	"cmp"
	"errors"
	"sync"

	"dht/events"
	"dht/events/intent"
	"dht/nodes/paxos"
)

// intentKeys reads and writes keys whether they hold a value or an intent. An ordinary request would instead wait until
// the intent is removed.
type intentKeys struct {
	coord   *Coordinator
	level   events.Level
	asGuest bool // writes are first proposed by the local node; see paxos/guest.go
}

// do completes r, and treats an intent as a value.
func (k intentKeys) do(op events.Op, r events.Request, reply func(events.Answer, error)) {
	r.Raw = true
	r.Level = k.level
	k.coord.Do(op, r, 0, reply)
}

// update executes the conditional write r. It passes the new version to done, or [ErrConflict] if the condition does
// not hold.
//
// If k.asGuest is set, the local node first proposes the write itself, as a guest, which saves the round trip to the
// key's coordinator. It forwards the write only if that attempt fails.
func (k intentKeys) update(r events.Request, done func(events.Version, error)) {
	if !k.asGuest {
		k.forward(r, done)
		return
	}

	r.Raw = true
	r.Level = k.level
	k.coord.Proposer.ProposeAsGuest(events.OpUpdate, &r, func(a events.Answer) {
		switch {
		case isFinal(&a):
			done(writtenVersion(&a, nil))
		case a.Code == events.ErrUnknown:
			k.repeat(r, a.Err(), done)
		default:
			k.forward(r, done)
		}
	})
}

// forward is like update, always through the key's coordinator.
func (k intentKeys) forward(r events.Request, done func(events.Version, error)) {
	k.do(events.OpUpdate, r, func(a events.Answer, err error) { done(writtenVersion(&a, err)) })
}

func writtenVersion(a *events.Answer, err error) (events.Version, error) {
	applied := a.Status == events.StatusStored || a.Status == events.StatusDeleted
	if err != nil || !applied {
		return events.Version{}, cmp.Or(err, ErrConflict)
	}
	return a.Version, nil
}

// repeat forwards an update after a guest's attempt with an unknown outcome. The update's condition keeps it from
// applying twice. unknown is the error of the first attempt.
//
// A repeated lock may fail just because the first attempt has succeeded. So repeat then reads the key, and looks for
// the intent. That read leaves a fence: a ballot that makes the first attempt fail if it is still on its way (see
// [paxos.Fence]). If the intent is not there, done receives unknown.
func (k intentKeys) repeat(r events.Request, unknown error, done func(events.Version, error)) {
	k.forward(r, func(v events.Version, err error) {
		// An update that writes no intent releases the key. It does not matter which of the attempts has released it.
		isRelease := r.Expires != events.IntentExpires
		if err == nil || isRelease {
			done(v, err)
			return
		}

		// An equal value shows that the first attempt has stored the intent, because the value names the transaction.
		// An equal expiry time shows that the record is an intent, and not an ordinary value.
		k.do(events.OpUpdate, paxos.Fence(r.Key, k.coord.Node.Clock.Next()), func(a events.Answer, err error) {
			if err != nil || a.Expires != r.Expires || !bytes.Equal(a.Value, r.Value) {
				done(events.Version{}, unknown)
				return
			}
			done(a.Version, nil)
		})
	})
}

// storeCommit commits a transaction, by setting the state in the intent of its primary key. That intent alone records
// the outcome. storeCommit fails with [ErrConflict] if the intent has been replaced, for example by a node that has
// aborted the transaction.
func (k intentKeys) storeCommit(primary *keyIntent, done func(error)) {
	primary.State = intent.Committed
	k.update(primary.ifUnchanged(primary.storeRequest()), func(v events.Version, err error) {
		if err == nil {
			primary.version = v
		}
		done(err)
	})
}

// release removes an intent. It is not an error if another node has done so.
func (k intentKeys) release(in *keyIntent, committed bool, done func(error)) {
	if in.version.IsZero() { // no version is known on which to make the write conditional
		done(nil)
		return
	}
	k.update(in.releaseRequest(committed), func(v events.Version, err error) {
		in.releaseVersion = v
		if errors.Is(err, ErrConflict) {
			err = nil
		}
		done(err)
	})
}

// maxParallelKeys limits the concurrent requests of a transaction.
const maxParallelKeys = 1024

// forEach runs n tasks in groups of maxParallelKeys, and calls done with the first error. It starts no further group
// after an error. The requests of a group share messages.
func (k intentKeys) forEach(n int, task func(i int, done func(error)), done func(error)) {
	k.forEachFrom(0, n, task, done)
}

// forEachFrom is like forEach, and skips the tasks before first.
func (k intentKeys) forEachFrom(first, n int, task func(i int, done func(error)), done func(error)) {
	if first == n {
		done(nil)
		return
	}

	var mu sync.Mutex
	var failed error
	end := min(n, first+maxParallelKeys)
	running := end - first

	finish := func(err error) {
		mu.Lock()
		failed = cmp.Or(failed, err)
		running--
		last := running == 0
		mu.Unlock()
		switch {
		case !last:
		case failed != nil:
			done(failed)
		default:
			k.forEachFrom(end, n, task, done)
		}
	}

	k.coord.Coalesce(func() {
		for i := first; i < end; i++ {
			task(i, finish)
		}
	})
}
