package client

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"dht/events/textfile"
)

// syntaxError says what in an object is no JSON, and where.
func syntaxError(raw []byte) error {
	var wrong *json.SyntaxError
	if err := json.Unmarshal(raw, new(json.RawMessage)); !errors.As(err, &wrong) {
		return errors.New("it is no JSON")
	}
	at := min(max(int(wrong.Offset)-1, 0), len(raw)-1)
	where := fmt.Sprintf("at byte %d of the object", at+1)
	if lines := bytes.Count(raw[:at], []byte("\n")); lines > 0 {
		where = fmt.Sprintf("on line %d of the object", lines+1)
	}
	return fmt.Errorf("it is no JSON: %s, %s", whatIsWrong(raw, at, wrong.Error()), where)
}

// whatIsWrong names the letter at a place of JSON, and what is wanted there.
func whatIsWrong(raw []byte, at int, why string) string {
	letter, _ := utf8.DecodeRune(raw[at:])
	before := bytes.TrimRight(raw[:at], " \t\r\n")
	if meant := textfile.Meant(letter); meant != "" {
		return meant
	}
	switch isEnd := letter == '}' || letter == ']'; {
	case isEnd && bytes.HasSuffix(before, []byte(",")):
		return fmt.Sprintf("a comma stands before %c: take it out", letter)
	case letter == '/' || letter == '#':
		return "it has a comment: take it out"
	case letter == '\'':
		return `' stands there, and " is wanted`
	}
	for _, at := range [...]struct{ part, wanted string }{
		{"beginning of object key", "a name in quotes is wanted"},
		{"beginning of value", "a value is wanted"},
		{"after object key:value", "a comma or } is wanted"},
		{"after object key", "a colon is wanted"},
		{"after array element", "a comma or ] is wanted"},
		{"in string escape code", `\ begins an escape, and \\ stands for itself`},
	} {
		if strings.Contains(why, at.part) {
			return fmt.Sprintf("%s, not %q", at.wanted, letter)
		}
	}
	return strings.TrimPrefix(why, "invalid character ")
}
