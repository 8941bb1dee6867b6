package tcp

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"dht/events"
	"dht/nodes"
	"dht/nodes/coordinator"
)

// How the keys of a unit are read, and written on condition that they have not changed.

// maxAcrossOwners is how many keys with different owners change in one step. Locking many more takes so long that a
// client which waits for one of them aborts the transaction.
const maxAcrossOwners = 256

// hasIntents reports whether keys can be locked for a two-phase commit: they have several copies, and no node would
// take an intent for a value.
func (s *Server) hasIntents() bool {
	view := s.node.Members().View()
	return view.Map.Copies() > 1 && !view.WithoutIntents
}

// changesWith names what a key can change together with, however many keys that are: all of the same owners. It is only
// the key itself where owners decide each for itself, or while some node would take an intent for a value.
func (s *Server) changesWith(key []byte) string {
	var room [8]int
	m := s.node.Map()
	if m.Copies() != 1 && !s.hasIntents() {
		return "key " + string(key)
	}
	owners := m.Owners(key, room[:0])
	slices.Sort(owners)
	return "owners " + strings.Join(m.Names(owners), " ")
}

// sameOwners reports whether [Server.changesWith] is the same for all keys.
func (s *Server) sameOwners(keys [][]byte) bool {
	if len(keys) < 2 {
		return true
	}
	first := s.changesWith(keys[0])
	return !slices.ContainsFunc(keys[1:], func(key []byte) bool { return s.changesWith(key) != first })
}

// changeTogether reports whether all keys can change in one step.
func (s *Server) changeTogether(keys [][]byte) bool {
	if s.hasIntents() {
		var set keySet
		if set.add(keys); len(set.keys) <= maxAcrossOwners {
			return true
		}
	}
	return s.sameOwners(keys)
}

// splitError adds to an error about keys that cannot change together what would let them.
func (s *Server) splitError(err replyError) error {
	switch m := s.node.Map(); {
	case s.hasIntents():
		return err + replyError(fmt.Sprintf("; with different owners at most %d keys change together", maxAcrossOwners))
	case m.Copies() != 1:
		return err
	case m.HashTags():
		return err + "; give the keys the same {tag}"
	}
	return err + "; set hash_tags = true in the cluster file, and give the keys the same {tag}"
}

// readAll returns copies of what stands, as [session.current] does for one key.
func (s *session) readAll(keys [][]byte, memory *footprint) (map[string]*txnKey, error) {
	level := s.level
	if s.level == events.LevelOne {
		s.level = events.LevelQuorum
	}
	defer func() { s.level = level }()
	copies := make(map[string]*txnKey, len(keys))
	for ; len(keys) > 0; keys = keys[s.batch.Len():] {
		s.batch.Reset()
		for i := 0; i < len(keys) && !s.batch.Full(); i++ {
			s.ask(events.OpGet, events.Request{Key: keys[i]})
		}
		s.batch.Wait()
		for i, key := range keys[:s.batch.Len()] {
			stood, err := s.outcome(i)
			if err != nil {
				return nil, err
			}
			if err := memory.add(len(stood.Value), 0); err != nil {
				return nil, err
			}
			copies[string(key)] = newStanding(key, stood)
			s.batch.ReleaseValues(i, i+1)
		}
	}
	return copies, nil
}

func newStanding(key []byte, stood events.Answer) *txnKey {
	found := stood.Status == events.StatusFound
	if stood.Value = bytes.Clone(stood.Value); !found {
		stood.Value = nil
	}
	return &txnKey{key: key, stood: stood,
		record: events.Record{Key: key, Value: stood.Value, Version: stood.Version, Expires: stood.Expires, Deleted: !found}}
}

// writeAll writes the copies in one step. It is [coordinator.ErrConflict] if a key has changed since it was read, also
// one that is not written: what was read must have stood at one moment.
func (s *session) writeAll(keys [][]byte, copies map[string]*txnKey) error {
	writes := make([]events.Request, len(keys))
	for i, key := range keys {
		writes[i] = copies[string(key)].request()
	}
	switch {
	case len(keys) == 0, len(keys) == 1 && writes[0].Update == events.UpdateRead:
		return nil
	case len(keys) == 1:
		return s.writeIf(writes[0])
	case s.server.node.Map().Copies() < 2:
		return s.writeAtOwner(writes)
	}
	changes, done := make([]coordinator.Change, len(keys)), make(chan error, 1)
	for i, key := range keys {
		changes[i] = coordinator.Change{Read: copies[string(key)].stood, Write: writes[i]}
	}
	s.server.coordinator.Commit(changes, s.level, func(err error) { done <- err })
	return <-done
}

// writeIf has a conditional update done.
func (s *session) writeIf(r events.Request) error {
	a, err := s.one(events.OpUpdate, r)
	if err == nil && a.Status != events.StatusStored && a.Status != events.StatusDeleted {
		return coordinator.ErrConflict
	}
	return err
}

// writeAtOwner has the only owner of some keys write them together. While keys move it may not have them yet. It
// fetches a key before it answers an update, even one whose condition never holds.
func (s *session) writeAtOwner(writes []events.Request) error {
	size := 0
	for i := range writes {
		size += len(writes[i].Value)
	}
	if size > events.MaxStep { // before they are copied into one message
		return fmt.Errorf("%w: at one copy a transaction or a script may write %d bytes, not %d; nothing was done",
			events.ErrTooLarge, events.MaxStep, size)
	}
	step := events.Request{Key: writes[0].Key, Update: events.UpdateStep, Value: events.AppendRequests(nil, writes...)}
	if err := s.writeIf(step); !errors.Is(err, events.ErrBusy) || errors.Is(err, coordinator.ErrConflict) {
		return err
	}
	for i := range writes {
		s.batch.Reset()
		fetch := events.Request{Key: writes[i].Key, Update: events.UpdateDelete, If: events.IfVersion, Before: s.server.run}
		if _, err := s.one(events.OpUpdate, fetch); err != nil {
			return err
		}
		writes[i].AlsoAsked = true
	}
	step.Value = events.AppendRequests(nil, writes...)
	return s.writeIf(step)
}

// request is what writes the key as long as it stands as it stood, or only makes sure of that.
func (at *txnKey) request() events.Request {
	found := at.stood.Status == events.StatusFound
	r := events.Request{Key: at.key, Update: events.UpdateRead, If: events.IfVersion, Before: at.stood.Version}
	switch {
	case !at.written:
	case !at.record.Deleted:
		r.Update, r.Value, r.Expires = events.UpdateSet, at.record.Value, at.record.Expires
	case found:
		r.Update = events.UpdateDelete
	default: // it was set and deleted again, which a WATCH must notice
		r.Update, r.Expires = events.UpdateSet, nodes.Erased
	}
	if !found {
		r.If, r.Before = events.IfAbsent, events.Version{}
	}
	if !found && at.watched {
		r.Since = cmp.Or(at.stood.Version, events.Unwritten())
	}
	return r
}
