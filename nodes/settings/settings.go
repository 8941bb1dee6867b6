package settings

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"dht/events"
)

// Entry is the latest value of one name.
type Entry struct {
	// Version is the time of the change in Unix milliseconds, or one more than the previous version if that is later.
	Version int64           `json:"version"`
	Value   json.RawMessage `json:"value,omitempty"` // nil: deleted
}

// compare orders the entries of one name. Within a version a tombstone wins, and otherwise the greater value.
func (e Entry) compare(other Entry) int {
	switch {
	case e.Version != other.Version:
		return cmp.Compare(e.Version, other.Version)
	case e.Value == nil || other.Value == nil:
		// A tombstone has length 0, so the reversed order makes it win.
		return cmp.Compare(len(other.Value), len(e.Value))
	}
	return bytes.Compare(e.Value, other.Value)
}

// Entries are the settings that nodes exchange, by name.
type Entries map[string]Entry

// Store is one copy of the settings. It is safe for concurrent use.
type Store struct {
	now func() time.Time

	mu       sync.Mutex // guards what follows
	entries  Entries
	imported map[string]User // the users file when it was last read; nil if it never was
	revision int64           // of that file
	digest   string          // of entries; "" if it must be computed
	edited   Entries         // changes that originated here, until they are taken
	changed  chan struct{}
}

// New returns an empty store that takes versions from the clock now.
func New(now func() time.Time) *Store {
	return &Store{now: now, entries: Entries{}, edited: Entries{}, changed: make(chan struct{})}
}

// Get decodes the value of name into v, and reports whether there is one that v can hold.
func (s *Store) Get(name string, v any) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.get(name, v)
}

func (s *Store) get(name string, v any) bool { return json.Unmarshal(s.entries[name].Value, v) == nil }

// Set stores v under name. Setting the current value again is no change.
func (s *Store) Set(name string, v any) error {
	value, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("encode setting %s: %w", name, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.put(name, value)
	return nil
}

// put stores value under name, or a tombstone if value is nil. mu must be held.
func (s *Store) put(name string, value json.RawMessage) {
	old, exists := s.entries[name]
	if exists && bytes.Equal(old.Value, value) {
		return
	}
	s.entries[name] = Entry{Version: max(s.now().UnixMilli(), old.Version+1), Value: value}
	s.edited[name] = s.entries[name]
	s.notify()
}

// notify invalidates the digest, and wakes those that wait for a change. mu must be held.
func (s *Store) notify() {
	s.digest = ""
	close(s.changed)
	s.changed = make(chan struct{})
}

// Names returns the names that begin with prefix and have a value, in order and with the prefix.
func (s *Store) Names(prefix string) (names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, e := range s.entries {
		if strings.HasPrefix(name, prefix) && e.Value != nil {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// Changed returns a channel that is closed at the next change.
func (s *Store) Changed() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.changed
}

// TakeEdits returns the changes that have originated in this store since the last call, as opposed to adopted ones.
func (s *Store) TakeEdits() Entries {
	s.mu.Lock()
	defer s.mu.Unlock()
	edited := s.edited
	s.edited = Entries{}
	return edited
}

// Entries returns a copy of all entries, including tombstones.
func (s *Store) Entries() Entries {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.entries)
}

// Newer returns the entries that a store with the given ones lacks.
func (s *Store) Newer(than Entries) Entries {
	newer := s.Entries()
	maps.DeleteFunc(newer, func(name string, e Entry) bool {
		other, exists := than[name]
		return exists && e.compare(other) <= 0
	})
	return newer
}

// Combine adopts those entries that are newer than the store's own. It returns [events.ErrBadRequest] and changes
// nothing if a value is not JSON.
func (s *Store) Combine(entries Entries) error {
	entries = maps.Clone(entries)
	for name, e := range entries {
		if e.Value == nil {
			continue
		}
		value, err := json.Marshal(e.Value) // equal values must have equal bytes, however they were formatted
		if err != nil {
			return fmt.Errorf("%w: setting %s: %v", events.ErrBadRequest, name, err)
		}
		entries[name] = Entry{e.Version, value}
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	for name, e := range entries {
		if old, exists := s.entries[name]; !exists || e.compare(old) > 0 {
			s.entries[name] = e
			s.notify()
		}
	}
	return nil
}

// Digest returns a short hash of the entries. Stores with the same digest need no exchange.
func (s *Store) Digest() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.digest == "" {
		s.digest = digestOf(s.entries)
	}
	return s.digest
}

func digestOf(v any) string {
	sum := sha256.Sum256(encode(v))
	return hex.EncodeToString(sum[:8])
}

// encode is json.Marshal for this package's types, for which it cannot fail.
func encode(v any) json.RawMessage {
	text, _ := json.Marshal(v)
	return text
}

// Saved is the whole state of a store, as it is saved and as commands read it.
type Saved struct {
	Entries  Entries         `json:"entries"`
	Imported map[string]User `json:"imported_users"`           // see [Store.ImportUsers]; nil if no file was ever read
	Revision int64           `json:"users_revision,omitempty"` // see [UsersFile]
}

// Saved returns the store's state, in the form in which it is saved.
func (s *Store) Saved() Saved {
	s.mu.Lock()
	defer s.mu.Unlock()
	return Saved{maps.Clone(s.entries), maps.Clone(s.imported), s.revision}
}

// Restore returns a store with the state of saved.
func Restore(saved Saved, now func() time.Time) (*Store, error) {
	s := New(now)
	return s, s.Load(saved)
}

// Load adopts the newer entries of saved. If saved records what the users file held when it was last read, that record
// replaces the store's own.
func (s *Store) Load(saved Saved) error {
	if saved.Imported != nil {
		s.mu.Lock()
		s.imported = maps.Clone(saved.Imported)
		s.revision = saved.Revision
		s.mu.Unlock()
	}
	return s.Combine(saved.Entries)
}
