package keycmd

import (
	"bytes"
	"slices"
	"strings"

	"dht/client/cli/internal/term"
)

// maxListedNames is how many keys a message names.
const maxListedNames = 10

// nameList holds the first few keys of any number, for a message. In JSON it is an array of those.
type nameList struct {
	names   []string // legible and distinct
	hasMore bool
}

func (l *nameList) has(key []byte) bool { return slices.Contains(l.names, term.Legible(key)) }

func (l *nameList) add(key []byte) {
	switch {
	case l.has(key):
	case len(l.names) < maxListedNames:
		l.names = append(l.names, term.Legible(key))
	default:
		l.hasMore = true
	}
}

// IsZero reports whether the list is empty.
func (l nameList) IsZero() bool { return len(l.names) == 0 }

// String returns a text such as "a, b and more".
func (l nameList) String() string {
	text := strings.Join(l.names, ", ")
	if l.hasMore {
		text += " and more"
	}
	return text
}

// MarshalJSON encodes the names.
func (l nameList) MarshalJSON() ([]byte, error) {
	var text bytes.Buffer
	err := term.WriteJSON(&text, l.names) // json.Marshal would escape <, > and &
	return text.Bytes(), err
}
