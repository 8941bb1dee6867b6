// Package database maps the numbered databases of Redis to key prefixes.
//
// Database 0 is the whole store. Database N is the keys that begin with "redis-dbN/". An application has sixteen
// databases of its own, under a key prefix that is called its [Space]. In this package, a name is what a client of a
// database sends, and a key is what the cluster stores.
package database

import (
	"bytes"
	"slices"
	"strconv"
)

// Count is the number of databases, as in Redis by default.
const Count = 16

const commonPrefix = "redis-db"

// Number identifies a database. It is below [Count].
type Number uint8

// Parse parses a number as [Number.String] formats it.
func Parse(text []byte) (n Number, ok bool) {
	value, err := strconv.ParseUint(string(text), 10, 8)
	n = Number(value)
	if err != nil || n >= Count || n.String() != string(text) {
		return 0, false
	}
	return n, true
}

func (n Number) String() string { return strconv.Itoa(int(n)) }

// Prefix returns what all keys of the database begin with.
func (n Number) Prefix() []byte {
	if n == 0 {
		return nil
	}
	return []byte(commonPrefix + n.String() + "/")
}

// Key returns the key for a name in the database.
func (n Number) Key(name []byte) []byte {
	if n == 0 {
		return name
	}
	return slices.Concat(n.Prefix(), name)
}

// NumberOf returns N if key begins with "redis-dbN/", and otherwise 0. So it returns 0 for any key in a [Space].
func NumberOf(key []byte) Number {
	rest, found := bytes.CutPrefix(key, []byte(commonPrefix))
	if !found {
		return 0
	}
	digits, _, found := bytes.Cut(rest, []byte("/"))
	if !found {
		return 0
	}
	n, _ := Parse(digits)
	return n
}

// First returns the first result of [NumberOf] for the key prefixes that is not 0, or 0 if there is none.
func First(prefixes []string) Number {
	for _, prefix := range prefixes {
		if n := NumberOf([]byte(prefix)); n != 0 {
			return n
		}
	}
	return 0
}
