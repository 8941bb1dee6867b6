package events

import (
	"bytes"
	"regexp"
)

// A verb is a management task that is sent as an [OpApply] request in place of a cluster map. Its value is the name of
// the task on one line, followed by a body.

// verbLine matches the beginning of a value that [EncodeVerb] has returned. No cluster map begins like that.
var verbLine = regexp.MustCompile(`^[a-z][a-z-]{0,63}\n`)

// EncodeVerb returns the value of an [OpApply] request for a management task, such as a change of users. The verb
// consists of a-z and "-". The answer's value is the result.
func EncodeVerb(verb string, body []byte) []byte { return append([]byte(verb+"\n"), body...) }

// DecodeVerb is the inverse of [EncodeVerb]. It reports whether value is a verb.
func DecodeVerb(value []byte) (verb string, body []byte, ok bool) {
	if !verbLine.Match(value) {
		return "", nil, false
	}
	name, body, _ := bytes.Cut(value, []byte("\n"))
	return string(name), body, true
}
