package client

import (
	"bytes"
	"encoding/json"
	"fmt"

	"dht/events"
	"dht/events/textfile"
)

// field is one of an object's, its value as it is written.
type field struct {
	name  string
	value json.RawMessage
}

func (f field) is(kind byte) bool { return len(f.value) > 0 && f.value[0] == kind }

// kind is what a value that is no text is called.
func (f field) kind() string {
	switch f.value[0] {
	case '{':
		return "an object"
	case '[':
		return "an array"
	case 't', 'f':
		return "true or false"
	case 'n':
		return "null"
	case '"':
		return "a text"
	}
	return "a number"
}

// fieldsOf are an object's fields in their order. It refuses what JSON parsers
// read in several ways: a name that is there twice, and bytes that are not UTF-8.
func fieldsOf(raw []byte) (fields []field, err error) {
	if err := checkUTF8(raw); err != nil {
		return nil, err
	}
	if !json.Valid(raw) {
		return nil, syntaxError(raw)
	}
	seen := map[string]bool{}
	for i := nextToken(raw, 1); raw[i] != '}'; i = nextToken(raw, i) {
		if raw[i] == ',' {
			i = nextToken(raw, i+1)
		}
		end := endOfValue(raw, i)
		name, err := unquoted(raw[i:end])
		if err != nil {
			return nil, err
		}
		i = nextToken(raw, nextToken(raw, end)+1) // behind the colon
		end = endOfValue(raw, i)
		if seen[name] {
			return nil, fmt.Errorf("%q is there twice", name)
		}
		seen[name] = true
		fields = append(fields, field{name, raw[i:end]})
		i = end
	}
	return fields, nil
}

// nextToken is where in valid JSON the blanks at i end.
func nextToken(raw []byte, i int) int {
	for raw[i] == ' ' || raw[i] == '\t' || raw[i] == '\r' || raw[i] == '\n' {
		i++
	}
	return i
}

// endOfValue is where in valid JSON the value ends that begins at i.
func endOfValue(raw []byte, i int) int {
	for depth := 0; ; i++ {
		switch raw[i] {
		case '"':
			i = endOfText(raw, i) - 1
		case '{', '[':
			depth++
		case '}', ']':
			depth--
		default: // a number or a word, of which only the last letter ends it
			if next := raw[i+1]; next != ',' && next != '}' && next != ']' && nextToken(raw, i+1) == i+1 {
				continue
			}
		}
		if depth == 0 {
			return i + 1
		}
	}
}

func endOfText(raw []byte, i int) int {
	for i++; raw[i] != '"'; i++ {
		if raw[i] == '\\' {
			i++
		}
	}
	return i + 1
}

func unquoted(raw []byte) (text string, err error) {
	if bytes.IndexByte(raw, '\\') < 0 {
		return string(raw[1 : len(raw)-1]), nil
	}
	return text, json.Unmarshal(raw, &text)
}

// checkUTF8 says what to do with bytes that are not UTF-8.
func checkUTF8(raw []byte) error {
	if _, err := textfile.CheckUTF8(raw); err != nil {
		return fmt.Errorf("%w: say what it is in, as in --encoding windows-1252; what is no text is written as base64 "+
			"(key64, value64)", err)
	}
	return nil
}

func checkItem(i Item) error {
	switch {
	case len(i.Key) == 0 || len(i.Key) > events.MaxKey:
		return fmt.Errorf("a key is 1 to %d bytes long, this one %d", events.MaxKey, len(i.Key))
	case len(i.Value) > events.MaxValue:
		return fmt.Errorf("the value of %q is %d bytes long, and %d is the most", i.Key, len(i.Value), events.MaxValue)
	}
	return nil
}
