package coordinator

import (
	"bytes"

	"dht/events"
)

// Resolve ends the intents that keys hold, for a node that seems to have stopped while it committed. A transaction
// that is committed is completed, any other is aborted. That is safe at any time, also by several nodes at once. It
// does not wait. What fails is tried again by whoever meets the intent next.
func (c *Proposer) Resolve(keys ...[]byte) {
	k := rawKeys{c.engine, events.LevelQuorum}
	forEach(len(keys), func(i int, done func(error)) {
		k.resolve(keys[i], func(error) { done(nil) })
	}, func(error) {})
}

func (k rawKeys) resolve(key []byte, done func(error)) {
	k.read(key, done, func(in *intent) {
		if in == nil {
			done(nil)
			return
		}
		k.read(in.primary, done, func(primary *intent) {
			switch {
			case primary == nil || primary.transaction != in.transaction: // after a commit the primary goes last
				k.release(in, false, done)
			case !primary.committed:
				k.abort(primary, done)
			case bytes.Equal(key, primary.key):
				k.complete(primary, done)
			default:
				k.release(in, true, done)
			}
		})
	})
}

// abort releases the primary first: from then on the transaction cannot commit.
func (k rawKeys) abort(primary *intent, done func(error)) {
	k.update(primary.release(false), func(_ events.Version, err error) {
		if err != nil { // it may have committed just now
			done(err)
			return
		}
		k.releaseSecondaries(primary, done)
	})
}

// complete releases the primary last, because it is the proof of the commit.
func (k rawKeys) complete(primary *intent, done func(error)) {
	k.releaseSecondaries(primary, func(err error) {
		if err != nil {
			done(err)
			return
		}
		k.release(primary, true, done)
	})
}

func (k rawKeys) releaseSecondaries(primary *intent, done func(error)) {
	forEach(len(primary.secondaries), func(i int, done func(error)) {
		k.read(primary.secondaries[i], done, func(in *intent) {
			if in == nil || in.transaction != primary.transaction {
				done(nil)
				return
			}
			k.release(in, primary.committed, done)
		})
	}, done)
}

// read gives the intent that a key holds to next, nil if there is none; or an error to failed.
func (k rawKeys) read(key []byte, failed func(error), next func(*intent)) {
	k.do(events.OpGet, events.Request{Key: key}, func(a events.Answer, err error) {
		if err != nil {
			failed(err)
			return
		}
		next(intentOf(key, &a))
	})
}
