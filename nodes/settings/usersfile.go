package settings

import (
	"errors"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"dht/events"
	"dht/nodes/access"
)

// Users can be changed by a command, or by editing the users file of any node. A file is not updated when a user
// changes elsewhere, so its contents alone do not show what its editor meant. Only the edit does.
//
// A [Store] therefore keeps the users of the file as last read, in its field imported. An import compares the next
// reading with those, and turns each difference into an entry of the settings. Entries spread to all nodes, and
// override what any file says. The version of an entry is a time in Unix milliseconds, and the later one wins.

// UsersFile is one reading of a node's users file.
type UsersFile struct {
	Node     string
	Accounts []access.Account
	Revision int64     // rises whenever a command writes the file; 0 if the file has none
	Modified time.Time // zero if unknown
	// Known holds the settings as they were at some time before the file was edited. The edit overrides those entries
	// even if their versions are later than Modified, because the clocks may disagree.
	Known Entries
}

// ErrNoAdmin is returned for a users file that is more likely damaged than edited.
var ErrNoAdmin = errors.New("it has no admin")

// ImportUsers applies the contents of the node's users file. What differs from the previous import becomes a change,
// which spreads. The first import spreads nothing, because the file may be stale: its users count on this node only,
// and only while there is no entry for them.
//
// ImportUsers ignores outdated differences, and returns the names of those users. A difference is outdated in three
// cases:
//
//   - Its credentials are retired: they were replaced or removed before.
//   - The user was changed elsewhere after the edit.
//   - The file is an older revision, and the user is not new.
//
// After [ErrNoAdmin] or [ErrFull], nothing has changed.
func (s *Store) ImportUsers(f UsersFile) (outdated []string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	wasImported := func(a access.Account) bool {
		_, ok := s.imported[a.Name]
		return ok
	}
	// Refuse a file that seems to have been emptied: it has no admin, and none of its previous users. The check of the
	// draft below would miss that if the settings have an admin from another node's file.
	if len(s.imported) > 0 && !HasAdmin(f.Accounts) && !slices.ContainsFunc(f.Accounts, wasImported) {
		return nil, ErrNoAdmin
	}

	// Try the import on a copy, which is dropped if it would leave no admin.
	draft := New(s.now)
	draft.entries = maps.Clone(s.entries)
	draft.imported = s.imported
	draft.revision = s.revision
	outdated = draft.importUsers(f)
	if HasAdmin(s.users()) && !HasAdmin(draft.users()) {
		return nil, ErrNoAdmin
	}
	// A first import is not refused, because the node could then not start.
	if s.imported != nil && len(draft.users()) > len(s.users()) && isFull(draft.Saved(), 0) {
		return nil, ErrFull
	}

	// Adopt the draft, unless the file is the same as at the previous import.
	if !reflect.DeepEqual(s.imported, draft.imported) || s.revision != f.Revision {
		s.entries = draft.entries
		s.imported = draft.imported
		s.revision = f.Revision
		maps.Copy(s.edited, draft.edited)
		s.notify()
	}
	return outdated, nil
}

// importUsers applies f to a draft, a store that is not shared and whose clock it may replace.
func (s *Store) importUsers(f UsersFile) (outdated []string) {
	isOlder := f.Revision != 0 && f.Revision < s.revision
	file := map[string]User{}
	for _, a := range f.Accounts {
		file[a.Name] = userOf(a)
	}

	// Remove the users that the file no longer has, as of now.
	for name, u := range s.imported {
		_, inFile := file[name]
		_, exists := s.user(name)
		switch {
		case inFile:
		case s.retired(name, u) == removed: // removed before, so any user of that name is a new one, and must stay
		case !isOlder:
			s.removeByFile(name, f.Node)
		case exists: // an older file may merely predate the user
			outdated = append(outdated, name)
			s.keepUser(name)
		}
	}

	// Add and change users as of the edit. Those changes then lose to later ones on other nodes, even to those that
	// have not arrived here yet. From here on s.now is the time of the edit, which setUser uses for its versions.
	if !f.Modified.IsZero() && f.Modified.Before(s.now()) {
		s.now = func() time.Time { return f.Modified }
	}
	for name, u := range file {
		current, exists := s.user(name)
		entry, hasEntry := s.entries[userPrefix+name]
		unchanged := reflect.DeepEqual(s.imported[name], u) || (exists && reflect.DeepEqual(current, u))
		isRetired := s.retired(name, u) != ""
		editorHadSeen := entry.Version == f.Known[userPrefix+name].Version
		changedAfterEdit := entry.Version > s.now().UnixMilli() && !editorHadSeen
		switch {
		case s.imported == nil: // the first import spreads nothing
		case unchanged:
		case isRetired, changedAfterEdit, isOlder && (exists || hasEntry): // the three cases of [Store.ImportUsers]
			outdated = append(outdated, name)
			s.keepUser(name)
		default:
			s.setUser(name, u)
		}
	}

	s.imported = file
	slices.Sort(outdated)
	return outdated
}

// keepUser keeps a user whose change in the file is ignored as outdated. A user without an entry exists only in the
// previous import, and would be lost when the new import replaces it. keepUser gives such a user an entry with the
// lowest version, which loses to every real change.
func (s *Store) keepUser(name string) {
	if u, exists := s.user(name); exists && s.entries[userPrefix+name].Version == 0 {
		s.entries[userPrefix+name] = Entry{Version: 1, Value: encode(u)}
	}
}

// removalPrefix is followed by a user's name. The value is the node whose file removed the user, and the version is
// that of the user's tombstone.
const removalPrefix = "removed-by/"

// removeByFile removes a user that the users file of node no longer has. It notes the removal for
// [Store.RemovedByFiles], and retires the credentials that the file had.
func (s *Store) removeByFile(name, node string) {
	if s.removeUser(name) {
		record := Entry{Version: s.entries[userPrefix+name].Version, Value: encode(node)}
		s.entries[removalPrefix+name] = record
		s.edited[removalPrefix+name] = record // marks it as a change that originated here, as put does
	}
	s.put(retiredName(name, s.imported[name]), encode(removed))
}

// RemovedByFiles returns the users that an edit of a users file has removed in the last week, sorted by name. It
// returns at most 100.
func (s *Store) RemovedByFiles() (list []events.RemovedUser) {
	const reportFor, maxReported = 7 * 24 * time.Hour, 100
	names := s.Names(removalPrefix)

	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range names {
		version := s.entries[name].Version
		r := events.RemovedUser{User: strings.TrimPrefix(name, removalPrefix), Time: time.UnixMilli(version).UTC()}
		// If the versions differ, the user has been changed or added again since the removal.
		if s.get(name, &r.Node) && s.entries[userPrefix+r.User].Version == version && s.now().Sub(r.Time) < reportFor {
			list = append(list, r)
		}
	}
	return list[:min(len(list), maxReported)]
}
