package replay

import (
	"cmp"
	"strings"
	"unicode/utf8"

	"dht/nodes/database"
	"dht/nodes/history"
)

// This file guesses from the names of keys which of them are related. Its functions return prefixes of a key:
//
//	key               topFolder   family            home
//	app/views/post12  app/        app/views/post    app/views/
//	app/motd          app/        app/              app/
//	hits7             (empty)     hits              hits

// separators are the characters that end a folder.
const separators = history.Separators

// topFolder returns the first folder of a key within its database.
func topFolder(key string) string {
	prefix, _ := splitDatabase(key)
	return folder(key, len(prefix))
}

// folder returns key up to and including the first separator after its first n bytes. Without such a separator, it
// returns the first n bytes.
func folder(key string, n int) string { return key[:len(history.Folder([]byte(key), n))] }

// family returns what a key shares with others of its kind: the text before its first number, or else its last folder.
func family(key string) string {
	prefix, name := splitDatabase(key)
	if i := strings.IndexAny(name, "0123456789"); i >= 0 {
		return prefix + strings.TrimRight(name[:i], "abcdef") // the number may be hexadecimal
	}
	return key[:strings.LastIndexAny(key, separators)+1]
}

// home returns the prefix that a key shares with others of its kind. That is the last folder before the key's first
// number, as "views/" for "views/page12", or else all text before that number, as "hits" for "hits7". See [family].
func home(key string) string {
	prefix, stem := splitDatabase(family(key))
	return prefix + cmp.Or(stem[:strings.LastIndexAny(stem, separators)+1], stem)
}

// splitDatabase returns the prefix of a key's Redis database, and the rest.
func splitDatabase(key string) (prefix, name string) {
	n := len(database.Of([]byte(key)).Prefix())
	return key[:n], key[n:]
}

// commonPrefix returns the longest prefix of all keys that splits no character.
func commonPrefix(changes []*change) string {
	first := changes[0].key
	n := len(first)
	for _, c := range changes {
		n = history.SharedLength(first[:n], c.key)
	}
	for 0 < n && n < len(first) && !utf8.RuneStart(first[n]) {
		n--
	}
	return first[:n]
}
