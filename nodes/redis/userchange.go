package redis

import (
	"slices"
	"time"

	"dht/events"
	"dht/nodes/access"
	"dht/nodes/database"
	"dht/nodes/txn"
)

// Client libraries log in only when they connect. A connection whose user changes must therefore either go on with the
// new rights or be closed: if it were only logged out, all its commands would fail from then on.

// revalidate applies a change of the user before the next command. It ends the session if the login is no longer valid.
func (s *session) revalidate() {
	select {
	case <-s.usersChanged:
	default:
		return
	}

	// Complete the earlier commands with the rights under which they were admitted.
	s.groupCommitter.run()
	s.finish()

	// Get the channel before the account, so that a change in between is noticed.
	s.usersChanged = s.server.Users.Changed()
	before := s.account.Load()
	// Renew returns the same account if nothing has changed, nil if the login has ended, and otherwise the new rights.
	switch now := s.server.Users.Renew(before); {
	case now == before:
	case now != nil && s.canAdopt(now):
		s.setAccount(now, s.usersChanged)
	default:
		s.logOut()
		s.quit = true
	}
}

// canAdopt reports whether the session can go on with the rights of now. A connection from another node cannot, because
// it was admitted for its role. A client that caches or subscribes must stay in its [database.Space], because the names
// of its cached keys and of its channels refer to that space.
func (s *session) canAdopt(now *access.Account) bool {
	return !s.peer && (s.subscriber == nil || database.FirstSpace(now.Keys) == s.space)
}

// setAccount gives the session the rights of account, also for what it has watched and queued.
func (s *session) setAccount(account *access.Account, usersChanged <-chan struct{}) {
	space := s.space
	s.account.Store(account)
	s.setUser(&account.User, usersChanged)
	// The client has logged in as another user while it has a subscriber, the part of a session that pushes messages.
	if sub := s.subscriber; sub != nil && sub.account != nil && sub.account.Name != account.Name {
		sub.account = nil // it may hold subscriptions of both users, so any change ends it
	}

	// In another space, the client's names mean other keys.
	moved := s.space != space
	mustNotWatch := func(w txn.Watch) bool { return moved || s.user.MayUse(events.OpGet, w.Key) != nil }
	mustNotRun := func(c call) bool { return moved || s.authorizeQueued(&c) != nil }
	s.watchDenied = s.watchDenied || slices.ContainsFunc(s.watched, mustNotWatch)
	if t := s.transaction; t != nil {
		t.aborted = t.aborted || s.watchDenied || slices.ContainsFunc(t.calls, mustNotRun)
	}
}

// authorizeQueued repeats the checks that a command has passed when it was queued.
func (s *session) authorizeQueued(c *call) error {
	if c.cmd.publishes {
		return s.authorizeChannel(events.OpPut, c.Args[1], false)
	}
	return s.authorize(c.cmd, c.Args, c.db)
}

// adoptRights lets a client that only caches its reads go on with the rights of now. It empties the cache, which may
// have keys that the user has lost. It reports false, which closes the connection, if the client has subscribed to
// channels or tracked prefixes (sub.listens). writeMu must be held.
func (sub *subscriber) adoptRights(now *access.Account) bool {
	if sub.listens || !sub.session.canAdopt(now) {
		return false
	}
	sub.account = now
	// spare holds the messages that are about to be written.
	sub.spare = sub.spare[:0] // these invalidations may report changes of lost keys
	sub.ForgetAll()
	return true
}

// closeEndedLogins closes the connections whose login is no longer valid, even idle ones, until the server stops.
func (s *Server) closeEndedLogins() {
	for {
		// Get the channel before the check, so that a change during it causes another one.
		changed := s.Users.Changed()
		s.mu.Lock()
		for session := range s.sessions {
			if account := session.account.Load(); account != nil && s.Users.Renew(account) == nil {
				session.drain(time.Now()) // commands that are running still get their replies
			}
		}
		s.mu.Unlock()

		select {
		case <-changed:
		case <-s.stopping:
			return
		}
	}
}
