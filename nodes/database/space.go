package database

import (
	"bytes"
	"slices"
	"strings"

	"dht/events"
)

// Space is the key prefix of one application. The application sees the keys under that prefix as a Redis server of its
// own: database N is the keys that begin with "redis-app-NAME/N/", and its channels begin with "redis-app-NAME/". The
// zero value is the whole store.
//
// A space is recognized by its prefix alone. So a user's account needs only an ordinary key prefix, and the database
// of a key can be told without looking at the users.
type Space string

const spacePrefix = "redis-app-"

// NewSpace returns the space of an application, whose name must be valid for a user.
func NewSpace(app string) Space { return Space(spacePrefix + app + "/") }

// SpaceOf returns the space that contains a key or channel, or the zero Space if it belongs to no application.
func SpaceOf(key []byte) Space {
	rest, found := bytes.CutPrefix(key, []byte(spacePrefix))
	if !found {
		return ""
	}

	// A space must not contain the special characters of patterns or hash tags.
	app, _, found := bytes.Cut(rest, []byte("/"))
	if !found || len(app) == 0 || len(bytes.Trim(app, "abcdefghijklmnopqrstuvwxyz0123456789-")) > 0 {
		return ""
	}
	return NewSpace(string(app))
}

// OverlapsSpaces reports whether a key that begins with prefix may belong to an application.
func OverlapsSpaces(prefix string) bool {
	return strings.HasPrefix(prefix, spacePrefix) || strings.HasPrefix(spacePrefix, prefix)
}

// FirstSpace returns the first of a user's key prefixes that is exactly a space, or the zero Space if none is.
func FirstSpace(prefixes []string) Space {
	for _, prefix := range prefixes {
		if s := SpaceOf([]byte(prefix)); string(s) == prefix {
			return s
		}
	}
	return ""
}

// App returns the name of the space's application.
func (s Space) App() string {
	return strings.TrimSuffix(strings.TrimPrefix(string(s), spacePrefix), "/")
}

// Channel returns the cluster's name for a channel or pattern of the space.
func (s Space) Channel(name []byte) []byte {
	if s == "" {
		return name
	}
	return slices.Concat([]byte(s), name)
}

// ChannelName is the inverse of [Space.Channel].
func (s Space) ChannelName(channel string) string { return strings.TrimPrefix(channel, string(s)) }

// Locate returns the database of s that contains key. ok is false if key is outside s, or in none of its databases.
func (s Space) Locate(key []byte) (db DB, ok bool) {
	if s == "" {
		return DB{Number: NumberOf(key)}, true
	}

	rest, inside := bytes.CutPrefix(key, []byte(s))
	digits, _, complete := bytes.Cut(rest, []byte("/"))
	n, valid := Parse(digits)
	if !inside || !complete || !valid {
		return DB{}, false
	}
	return DB{s, n}, true
}

// DB is a database of a space. The zero value is the whole store.
type DB struct {
	Space  Space
	Number Number
}

// Of returns the smallest database that contains key, in a space or outside.
func Of(key []byte) DB {
	db, _ := SpaceOf(key).Locate(key) // on failure db is zero, which is the whole store
	return db
}

// IsAll reports whether db is the whole store, in which names are keys.
func (db DB) IsAll() bool { return db == DB{} }

// Prefix returns what all keys of the database begin with.
func (db DB) Prefix() []byte {
	if db.Space == "" {
		return db.Number.Prefix()
	}
	return []byte(string(db.Space) + db.Number.String() + "/")
}

// Key returns the key for a name in the database.
func (db DB) Key(name []byte) []byte {
	if db.IsAll() {
		return name
	}
	return append(db.Prefix(), name...)
}

// Name is the inverse of [DB.Key].
func (db DB) Name(key []byte) []byte { return bytes.TrimPrefix(key, db.Prefix()) }

// Names returns the names of keys.
func (db DB) Names(keys [][]byte) [][]byte {
	prefix := db.Prefix()
	names := make([][]byte, len(keys))
	for i, key := range keys {
		names[i] = bytes.TrimPrefix(key, prefix)
	}
	return names
}

// ReservedPrefix is what the keys of all databases begin with, except those of database 0 outside a space.
const ReservedPrefix = "redis-"

// NamesDatabases reports whether prefix singles out keys of numbered databases or applications.
func NamesDatabases(prefix []byte) bool {
	return bytes.HasPrefix(prefix, []byte(commonPrefix)) || bytes.HasPrefix(prefix, []byte(spacePrefix))
}

// Last returns the last possible key of db in byte order.
func (db DB) Last() []byte {
	return append(db.Prefix(), bytes.Repeat([]byte{0xff}, events.MaxKey-len(db.Prefix()))...)
}
