package tcp

import (
	"bytes"
	"cmp"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"dht/events"
	"dht/nodes/coordinator"
)

// unit is a script, or commands of a transaction, that is done as one step.
type unit struct {
	keySet
	// do carries it out, maybe several times, and replies. After an error nothing was done.
	do func() error
	// mayBegin may refuse what stands; nil: it never does.
	mayBegin func(*txnView) (bool, error)

	messages []published // to be sent after the commit
	reply    []byte      // that do has made
	err      error       // why nothing was done, or nobody knows

	session *session
	names   []string        // of its keys, see turns
	turn    chan *turnQueue // see [groupCommit.join]
}

// replyAtomically carries out one command as a step, or within the step that is under way.
func (s *session) replyAtomically(keys [][]byte, do func() error) error {
	if s.step != nil {
		return do()
	}
	u := unit{do: do}
	u.add(keys)
	if s.atomically(&u); u.err == nil {
		s.out.Buf = append(s.out.Buf, u.reply...)
	}
	return u.err
}

// atomically carries out a unit as one step, and with it those of other sessions that wait for the same keys.
func (s *session) atomically(u *unit) {
	turns := &s.server.turns
	for _, key := range u.keys { // it must not fail the units that are written with it
		if u.err = events.CheckKey(key); u.err != nil {
			return
		}
	}
	u.session = s
	q := turns.join(u)
	if q == nil {
		return
	}
	defer turns.leave(q)
	defer s.batch.Reset()
	all := []*unit{u}
	err := s.optimistically(func() []*unit {
		all = append(all, turns.take(q, maxTogether-len(all))...)
		return all
	})
	apart := len(all) > 1 && errors.Is(err, events.ErrTooLarge) // each may fit by itself
	for i, one := range all {
		if apart {
			err = s.optimistically(func() []*unit { return all[i : i+1] })
		}
		if one.err = cmp.Or(one.err, err); one.err == nil {
			s.server.publishAll(one.messages)
		}
		if one != u {
			one.turn <- nil
		}
	}
}

// optimistically repeats an attempt to commit some units while it fails for a reason that may pass.
func (s *session) optimistically(units func() []*unit) error {
	const pause = time.Millisecond
	for begun := time.Now(); ; time.Sleep(rand.N(pause)) { // of those who meet, one is done each time
		all := units()
		err := s.attempt(all)
		if errors.Is(err, errStepMemory) && len(all) > 1 {
			return errStepTooLarge // the caller tries each by itself
		}
		retry := errors.Is(err, coordinator.ErrConflict) || errors.Is(err, coordinator.ErrAborted) ||
			errors.Is(err, errStepMemory)
		if !retry || time.Since(begun) > s.server.Timeout {
			return err
		}
	}
}

// attempt reads the keys of some units, runs the units on the copies, and writes the result unless a key has changed.
func (s *session) attempt(units []*unit) error {
	var set keySet
	for _, u := range units {
		u.err = nil
		set.add(u.keys)
	}
	memory := &footprint{shared: s.server.rooms.steps}
	defer memory.release()
	copies, err := s.readAll(set.keys, memory)
	if err != nil {
		return err
	}
	for _, u := range units {
		if u.run(copies, memory); memory.err != nil {
			u.err = nil
			return memory.err
		}
	}
	return s.writeAll(set.keys, copies)
}

// run carries the unit out on what the units before it have made of the copies. If it fails, they stay as they are.
func (u *unit) run(copies map[string]*txnKey, memory *footprint) {
	s := u.session
	t := &txnView{session: s, memory: memory, keys: make(map[string]*txnKey, len(u.keys))}
	t.now, t.latest = s.server.node.Calendar.Bounds()
	for _, key := range u.keys {
		t.keys[string(key)] = copies[string(key)].next(t.now)
	}
	if u.messages = nil; u.mayBegin != nil {
		var may bool
		if may, u.err = u.mayBegin(t); !may {
			return
		}
	}
	s.step = t
	u.reply, u.err = s.keep(s.out.Empty(), u.do)
	s.step, u.messages = nil, t.messages
	for key, at := range t.keys {
		if copies[key].watched = copies[key].watched || at.watched; u.err == nil && at.written {
			copies[key].record, copies[key].written = at.record, true
		}
	}
}

// next is the key as the following unit finds it.
func (at *txnKey) next(now time.Time) *txnKey {
	next := &txnKey{key: at.key, stood: at.stood, record: at.record, pending: at.written}
	if at.written {
		next.stood = events.Answer{Status: events.StatusFound, Version: at.record.Version}
	}
	if next.stood.Status == events.StatusFound && !at.record.Live(now) {
		next.stood.Status = events.StatusDeleted
	}
	return next
}

// keySet has each key once, in the order in which they were added.
type keySet struct {
	keys  [][]byte
	known map[string]struct{} // the same, where there are many
}

const fewKeys = 32

func (set *keySet) add(keys [][]byte) {
	for _, key := range keys {
		if len(set.keys) == fewKeys && set.known == nil {
			set.known = map[string]struct{}{}
			for _, key := range set.keys {
				set.known[string(key)] = struct{}{}
			}
		}
		if set.known != nil {
			if _, ok := set.known[string(key)]; !ok {
				set.known[string(key)], set.keys = struct{}{}, append(set.keys, key)
			}
		} else if !slices.ContainsFunc(set.keys, func(k []byte) bool { return bytes.Equal(k, key) }) {
			set.keys = append(set.keys, key)
		}
	}
}
