package settings

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"dht/events"
	"dht/nodes/access"
)

const (
	userPrefix = "user/" // followed by the name; the value is a User
	// retiredPrefix is followed by the digest of credentials that are no longer valid; the value is a retirement.
	// Without this, an old users file could bring the credentials back: if it is read late, its users get the newest
	// version.
	retiredPrefix = "retired/"
)

// User is an account without its name.
type User struct {
	Role access.Role `json:"role"`
	Keys []string    `json:"keys,omitempty"`
	Hash string      `json:"password,omitempty"`
	Nkey string      `json:"nkey,omitempty"`
}

func userOf(a access.Account) User { return User{a.Role, a.Keys, a.Hash, a.Nkey} }

// Account returns the account of u under a name.
func (u User) Account(name string) access.Account {
	return access.Account{Name: name, Role: u.Role, Keys: u.Keys, Hash: u.Hash, Nkey: u.Nkey}
}

// retirement is why credentials are no longer valid.
type retirement string

const (
	replaced retirement = "replaced"
	removed  retirement = "removed"
)

// retiredName returns the name of the entry that retires the credentials of u. It does not depend on the role or the
// keys, so a change of rights retires nothing.
func retiredName(name string, u User) string {
	return retiredPrefix + digestOf([]string{name, u.Hash, u.Nkey})
}

// retired returns why the credentials of u are no longer valid, or "" if they are.
func (s *Store) retired(name string, u User) (why retirement) {
	s.get(retiredName(name, u), &why)
	return why
}

// user returns the user called name. An entry in the settings, even a tombstone, overrides the users file. ok is false
// if there is no such user, or if its credentials are retired.
func (s *Store) user(name string) (u User, ok bool) {
	if _, exists := s.entries[userPrefix+name]; exists {
		ok = s.get(userPrefix+name, &u)
	} else {
		u, ok = s.imported[name]
	}
	return u, ok && s.retired(name, u) == ""
}

// Users returns the accounts that may log in, by name.
func (s *Store) Users() []access.Account {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.users()
}

func (s *Store) users() (list []access.Account) {
	names := slices.Collect(maps.Keys(s.imported))
	for name := range s.entries {
		if name, isUser := strings.CutPrefix(name, userPrefix); isUser {
			names = append(names, name)
		}
	}

	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if u, ok := s.user(name); ok && slices.Contains(access.Roles(), u.Role) {
			list = append(list, u.Account(name))
		}
	}
	return list
}

// UsersDigest returns a short hash of [Store.Users].
func (s *Store) UsersDigest() string { return digestOf(s.Users()) }

// SetUser adds or changes a user. The user's previous credentials are retired.
func (s *Store) SetUser(a access.Account) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.setUser(a.Name, userOf(a))
}

func (s *Store) setUser(name string, u User) {
	if old, ok := s.user(name); ok && retiredName(name, old) != retiredName(name, u) {
		s.put(retiredName(name, old), encode(replaced))
	}
	if s.retired(name, u) != "" { // a NATS key that is admitted again
		s.put(retiredName(name, u), nil)
	}
	s.put(userPrefix+name, encode(u))
}

// maxBytes is the size of the settings at which no user can be added. A node sends its settings in one message, and
// must still be able to record removals, revocations and addresses.
const maxBytes = events.MaxValue - 64<<10

// ErrFull is returned for a user beyond the limit.
var ErrFull = fmt.Errorf("%w: the settings have no space for more users: let several programs share a login",
	events.ErrTooLarge)

func isFull(saved Saved, extraBytes int) bool { return len(encode(saved))+extraBytes > maxBytes }

// CheckSpace returns [ErrFull] if a is a new user, and does not fit in the settings.
func (s *Store) CheckSpace(a access.Account) error {
	isSame := func(other access.Account) bool { return other.Name == a.Name }
	// A node stores a user twice if its users file has the user too.
	if !slices.ContainsFunc(s.Users(), isSame) && isFull(s.Saved(), 2*len(encode(a))) {
		return ErrFull
	}
	return nil
}

// RemoveUser removes a user, and reports whether this store had one by that name. It leaves a tombstone in either case,
// because another node's file may have the user.
func (s *Store) RemoveUser(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.removeUser(name)
}

func (s *Store) removeUser(name string) bool {
	old, ok := s.user(name)
	if ok {
		s.put(retiredName(name, old), encode(removed))
	}
	s.put(userPrefix+name, nil)
	return ok
}

// HasAdmin reports whether one of the accounts is an admin.
func HasAdmin(list []access.Account) bool {
	return slices.ContainsFunc(list, func(a access.Account) bool { return a.Role == access.Admin })
}
