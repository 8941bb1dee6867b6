package tcp

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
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
	mayBegin func(*step) bool

	step  *step
	reply []byte // that do has made
	err   error  // why nothing was done, or nobody knows

	session *session
	names   []string        // of its keys, see turns
	turn    chan *turnQueue // see [turns.join]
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
		all = append(all, turns.take(q, mostTogether-len(all))...)
		return all
	})
	apart := len(all) > 1 && errors.Is(err, events.ErrTooLarge) // each may fit by itself
	for i, one := range all {
		if apart {
			err = s.optimistically(func() []*unit { return all[i : i+1] })
		}
		if one.err = cmp.Or(one.err, err); one.err == nil {
			s.server.publishAll(one.step.messages)
		}
		if one != u {
			one.turn <- nil
		}
	}
}

// optimistically reads the keys of some units, runs these on the copies, and writes the result. If another client has
// written one of the keys meanwhile, it begins anew.
func (s *session) optimistically(units func() []*unit) error {
	const pause = time.Millisecond
	for begun := time.Now(); ; time.Sleep(rand.N(pause)) { // of those who meet, one is done each time
		var set keySet
		all := units()
		for _, u := range all {
			u.err = nil
			set.add(u.keys)
		}
		copies, err := s.readAll(set.keys)
		if err != nil {
			return err
		}
		for _, u := range all {
			u.run(copies)
		}
		if err := s.writeAll(set.keys, copies); !errors.Is(err, coordinator.ErrConflict) {
			return err
		}
		if time.Since(begun) > s.server.Timeout {
			return fmt.Errorf("%w: others write %q all the time; nothing was done", events.ErrBusy, set.keys[0])
		}
	}
}

// run carries the unit out on what the units before it have made of the copies. If it fails, they stay as they are.
func (u *unit) run(copies map[string]*standing) {
	s := u.session
	u.step = &step{session: s, keys: make(map[string]*standing, len(u.keys))}
	for _, key := range u.keys {
		u.step.keys[string(key)] = copies[string(key)].next(s.server.node.Date())
	}
	if u.mayBegin != nil && !u.mayBegin(u.step) {
		return
	}
	s.step = u.step
	u.reply, u.err = s.keep(s.out.Empty(), u.do)
	s.step = nil
	for key, at := range u.step.keys {
		if u.err == nil && at.written {
			copies[key].record, copies[key].written = at.record, true
		}
	}
}

// next is the key as the following unit finds it.
func (at *standing) next(now time.Time) *standing {
	next := &standing{key: at.key, stood: at.stood, record: at.record}
	if at.written {
		next.stood = events.Answer{Status: events.StatusAbsent, Version: at.record.Version}
		if at.record.Live(now) {
			next.stood.Status = events.StatusFound
		}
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
