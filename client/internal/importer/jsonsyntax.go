package importer

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"dht/events/util/textfile"
)

// syntaxError describes the first syntax error in raw, and its position.
func syntaxError(raw []byte) error {
	var syntaxErr *json.SyntaxError
	if err := json.Unmarshal(raw, new(json.RawMessage)); !errors.As(err, &syntaxErr) {
		return errors.New("invalid JSON")
	}

	at := min(max(int(syntaxErr.Offset)-1, 0), len(raw)-1)
	for at > 0 && !utf8.RuneStart(raw[at]) { // the offset is that of the last byte of a character
		at--
	}
	cause := describeSyntaxError(raw, at, syntaxErr.Error())
	if strings.Contains(syntaxErr.Error(), " escape") {
		at, cause = findBadEscape(raw)
	}

	where := fmt.Sprintf("at byte %d of the object", at+1)
	if lines := bytes.Count(raw[:at], []byte("\n")); lines > 0 {
		where = fmt.Sprintf("on line %d of the object", lines+1)
	}
	return fmt.Errorf("invalid JSON: %s, %s", cause, where)
}

// findBadEscape returns the index of the first byte that makes an escape sequence invalid, and explains it. The
// position and the message that encoding/json gives for such an error differ between the versions of Go.
func findBadEscape(raw []byte) (at int, cause string) {
	for i := 0; i < len(raw)-1; i++ {
		if raw[i] != '\\' {
			continue
		}

		i++
		switch raw[i] {
		case '"', '\\', '/', 'b', 'f', 'n', 'r', 't':
		case 'u':
			digits := raw[i+1 : min(i+5, len(raw))]
			if wrong := bytes.TrimLeft(digits, "0123456789abcdefABCDEF"); len(wrong) > 0 {
				at = i + 1 + len(digits) - len(wrong)
				return at, `expected four hexadecimal digits after \u, not ` + describeFirstRune(raw[at:])
			}
		default:
			return i, `\ begins an escape; write \\ for a backslash`
		}
	}
	return len(raw) - 1, "an escape is incomplete"
}

// describeSyntaxError explains the character at raw[at], and what was expected there. why is encoding/json's message.
func describeSyntaxError(raw []byte, at int, why string) string {
	if strings.Contains(why, "exceeded max depth") {
		return "it is nested more than 10,000 levels deep"
	}

	// Common mistakes come first, beginning with look-alikes of ASCII characters, such as curly quotes.
	letter, _ := utf8.DecodeRune(raw[at:])
	before := bytes.TrimRight(raw[:at], " \t\r\n")
	if meant := textfile.Meant(letter); meant != "" {
		return meant
	}
	switch isEnd := letter == '}' || letter == ']'; {
	case isEnd && bytes.HasSuffix(before, []byte(",")):
		return fmt.Sprintf("trailing comma before %c: remove it", letter)
	case letter == '/' || letter == '#':
		return "it has a comment: remove it"
	case letter == '\'':
		return `found ', expected "`
	}

	// Otherwise, translate the message of encoding/json. A phrase that contains another must come first in this list.
	for _, phrase := range [...]struct{ part, wanted string }{
		{"beginning of object key", "expected a name in quotes"},
		{"beginning of value", "expected a value"},
		{"after object key:value", "expected a comma or }"},
		{"after object key", "expected a colon"},
		{"after array element", "expected a comma or ]"},
		{"in literal", "expected a string in quotes, true, false or null"},
		{"numeric literal", "expected a digit"},
	} {
		if strings.Contains(why, phrase.part) {
			return fmt.Sprintf("%s, not %s", phrase.wanted, describeFirstRune(raw[at:]))
		}
	}
	return "did not expect " + describeFirstRune(raw[at:])
}
