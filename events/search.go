package events

import (
	"bytes"
	"unicode/utf8"
)

// Search finds the keys that contain a text, ignoring case. A text that is not UTF-8 must match exactly. A Search is not
// safe for concurrent use.
type Search struct {
	text     []byte // in lower case, unless isBinary
	isBinary bool
	lower    []byte // a buffer for the key
}

// NewSearch returns a search for text.
func NewSearch(text []byte) *Search {
	if !utf8.Valid(text) {
		return &Search{text: text, isBinary: true}
	}
	return &Search{text: bytes.ToLower(text)}
}

// Matches reports whether key contains the text.
func (s *Search) Matches(key []byte) bool {
	if s.isBinary {
		return bytes.Contains(key, s.text)
	}

	// bytes.ToLower would allocate for each of a node's keys.
	s.lower = append(s.lower[:0], key...)
	for i, c := range key {
		switch {
		case c >= utf8.RuneSelf:
			return bytes.Contains(bytes.ToLower(key), s.text)
		case 'A' <= c && c <= 'Z':
			s.lower[i] += 'a' - 'A'
		}
	}
	return bytes.Contains(s.lower, s.text)
}

// Choice is what a listing does with a key.
type Choice uint8

// The choices of a listing.
const (
	ListKey  Choice = iota
	SkipKey         // go on with the next one
	EndAtKey        // end the page before this one
)

// Filter selects the keys of a listing in hash order. The zero value selects all.
type Filter struct {
	// Match reports whether to list a key. It is called under a lock, and must not retain the key.
	Match func(key []byte) bool
	// MaxSkipped lets a page end after so many keys that do not match. It then lists one of those, because the next
	// page begins after the last key listed.
	MaxSkipped int
}
