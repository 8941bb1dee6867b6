package redis

import (
	"slices"
	"time"

	"dht/events"
	"dht/nodes/access"
	"dht/nodes/database"
	"dht/nodes/txn"
)

// This file applies a change of a user, such as new rights or a removal, to the connections that are logged in as that
// user. Client libraries log in only when they connect. So such a connection must either go on with the new rights or
// be closed: if it were only logged out, all its commands would fail from then on.
//
// Three goroutines notice a change, each for itself:
//
//   - The session's, before its next command, in [session.revalidate].
//   - A subscriber's, before it pushes messages, in [subscriber.adoptRights]. It has its own copy of the account,
//     because a client that only listens sends no commands.
//   - The server's, in [Server.closeEndedLogins], which also reaches idle connections.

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
	switch renewed := s.server.Users.Renew(before); {
	case renewed == before:
	case renewed != nil && s.canAdopt(renewed):
		s.setAccount(renewed, s.usersChanged)
	default:
		s.logOut()
		s.quit = true
	}
}

// canAdopt reports whether the session can go on with the rights of renewed, the user's current account. A connection
// from another node cannot, because it was admitted for the role of its old account.
//
// The user's key prefixes determine its [database.Space], the part of the keys and channels that the client sees as a
// Redis of its own. A session with a subscriber, which pushes messages and cache invalidations to the client, must stay
// in its space. The names of its channels and of its cached keys refer to that space.
func (s *session) canAdopt(renewed *access.Account) bool {
	return !s.peer && (s.subscriber == nil || database.FirstSpace(renewed.Keys) == s.space)
}

// setAccount gives the session the rights of account, after AUTH or a change of its user. If those do not cover the
// keys of an earlier WATCH, or the commands that MULTI has queued, the next EXEC fails.
func (s *session) setAccount(account *access.Account, usersChanged <-chan struct{}) {
	oldSpace := s.space
	s.account.Store(account)
	s.setUser(&account.User, usersChanged) // also sets s.space

	// If AUTH has switched users, the subscriber may hold subscriptions of both, which no single account covers.
	// Without an account, it is disconnected at any change of the users.
	if sub := s.subscriber; sub != nil && sub.account != nil && sub.account.Name != account.Name {
		sub.account = nil
	}

	// In another space, the client's names mean other keys.
	moved := s.space != oldSpace
	mustNotWatch := func(w txn.Watch) bool { return moved || s.user.MayUse(events.OpGet, w.Key) != nil }
	mustNotRun := func(c call) bool { return moved || s.authorizeQueued(&c) != nil }
	s.watchDenied = s.watchDenied || slices.ContainsFunc(s.watched, mustNotWatch)
	if t := s.block; t != nil {
		t.aborted = t.aborted || s.watchDenied || slices.ContainsFunc(t.calls, mustNotRun)
	}
}

// authorizeQueued repeats the checks that a command has passed when it was queued.
func (s *session) authorizeQueued(c *call) error {
	if c.cmd.publishes {
		return s.authorizePublish(c)
	}
	return s.authorize(c.cmd, c.Args, c.db)
}

// adoptRights reports whether a subscriber can go on with the rights of renewed. If not, the connection is closed. A
// client that has subscribed to channels or tracked prefixes cannot go on. A client that only caches its reads can. It
// is told to empty its cache, which may have keys that the user may no longer read. writeMu must be held.
func (sub *subscriber) adoptRights(renewed *access.Account) bool {
	if sub.listens || !sub.session.canAdopt(renewed) {
		return false
	}
	sub.account = renewed
	// Discard the invalidations that were about to be written. They may name keys that the user may no longer read.
	sub.outgoing = sub.outgoing[:0]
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
