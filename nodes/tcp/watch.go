package tcp

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"dht/events"
)

// watched is a key that nobody may write between WATCH and EXEC.
type watched struct {
	key     []byte
	found   bool
	version events.Version // of its value or tombstone; zero if it had neither
	since   time.Time      // when it was last known to be unchanged
	by      events.MapID
}

const (
	maxWatched = 1024 // keys
	// tombstonesLast is less than the minute for which a store keeps every tombstone.
	tombstonesLast = 50 * time.Second
	// renewEvery leaves time for another try, also if the client is idle and each try is late by [restAfter].
	renewEvery = 12 * time.Second
)

func replyWatch(s *session, c *call) error {
	if s.transaction != nil {
		return errWatchHere
	}
	if len(s.watched) == 0 {
		s.renewAt = s.date().Add(renewEvery)
	}
	defer s.batch.Reset()
	for _, key := range c.args[1:] {
		if slices.ContainsFunc(s.watched, func(w watched) bool { return bytes.Equal(w.key, key) }) {
			continue
		}
		if len(s.watched) == maxWatched {
			return errWatchMany
		}
		s.batch.Reset()
		w := watched{key: bytes.Clone(key), since: s.date(), by: s.server.node.Map().ID()}
		stood, err := s.current(key)
		if err != nil {
			return err
		}
		w.found, w.version = stood.Status == events.StatusFound, stood.Version
		s.watched = append(s.watched, w)
	}
	return replyOK(s, c)
}

func replyUnwatch(s *session, c *call) error {
	s.watched = nil
	return replyOK(s, c)
}

// renewWatches confirms from time to time that the watched keys which were absent have not been written. A WATCH can so
// last longer than a tombstone. It must be called between commands.
func (s *session) renewWatches() {
	if len(s.watched) == 0 || s.date().Before(s.renewAt) {
		return
	}
	s.renewAt = s.date().Add(renewEvery)
	defer s.batch.Reset()
	for i := range s.watched {
		w, now := &s.watched[i], s.date()
		if w.found {
			continue
		}
		s.batch.Reset()
		stood, err := s.current(w.key)
		if err != nil {
			return // EXEC fails unless a later try succeeds in time
		}
		if changed, err := s.hasChanged(w, &txnKey{stood: stood}); err == nil && !changed {
			w.version, w.since = stood.Version, now
		}
	}
}

// hasChanged reports whether a watched key was written, or may have been. at is the key as a step has read it.
func (s *session) hasChanged(w *watched, at *txnKey) (bool, error) {
	now := &at.stood
	switch found := now.Status == events.StatusFound; {
	case found != w.found:
		return true, nil
	case found:
		return now.Version != w.version, nil
	case now.Version == w.version && !w.version.IsZero():
		return false, nil
	case s.date().Sub(w.since) > tombstonesLast || s.server.node.Map().ID() != w.by:
		return true, nil // a write in between may have left no trace
	case now.Version.IsZero():
		return false, nil
	case at.pending || s.server.node.Map().Copies() < 2:
		return true, nil
	}
	// The key's coordinator knows whether the tombstone is new because of a write.
	defer s.batch.Reset()
	s.batch.Reset()
	s.batch.Submit(events.OpUpdate, events.Request{Key: w.key, Update: events.UpdateRead, Head: true})
	s.batch.Wait()
	a, err := s.batch.Outcome(0)
	if err != nil || a.Status == events.StatusFound {
		return true, err
	}
	return cmp.Or(a.Before, a.Version).Compare(cmp.Or(w.version, events.Unwritten())) > 0, nil
}
