// Package job reads and rewrites the head of a job.
//
// A job is a key whose value begins with a JSON object that has the number "due", in Unix milliseconds. Any bytes may
// follow that object. The optional number "tries" counts how often a worker has taken it. See "Jobs" in
// docs/reference/messages.md.
package job

import (
	"bytes"
	"encoding/json/jsontext"
	"fmt"
	"strconv"
)

// maxNumber is the largest "due" or "tries", so that sums cannot overflow, and JavaScript reads them exactly.
const maxNumber = 1 << 52

// Head is the two numbers of a job.
type Head struct {
	Due   int64
	Tries int64

	dueAt, triesAt span // triesAt is zero if the field is missing
}

// span is the position of a number in a value.
type span struct{ start, end int }

// Parse returns the head of value, and reports whether value is a job.
func Parse(value []byte) (h Head, isJob bool) {
	in := jsontext.NewDecoder(bytes.NewBuffer(value), jsontext.AllowInvalidUTF8(true))
	if open, err := in.ReadToken(); err != nil || open.Kind() != '{' {
		return Head{}, false
	}

	for in.PeekKind() == '"' {
		token, err := in.ReadToken()
		if err != nil {
			return Head{}, false
		}
		name := token.String()
		raw, err := in.ReadValue()
		if err != nil {
			return Head{}, false
		}

		end := int(in.InputOffset())
		at := span{end - len(raw), end}
		switch kind := raw.Kind(); {
		case name == "due" && kind == '0':
			h.Due = parseNumber(raw)
			h.dueAt = at
		case name == "tries" && (kind == '0' || kind == 'n'):
			h.Tries = parseNumber(raw)
			h.triesAt = at
		case name == "tries": // it is the application's own field, which must not be replaced
			return Head{}, false
		}
	}

	if _, err := in.ReadToken(); err != nil || h.dueAt.end == 0 {
		return Head{}, false
	}
	return h, true
}

// parseNumber accepts fractions, because many languages have the time only as a floating-point number.
func parseNumber(raw []byte) int64 {
	n, _ := strconv.ParseFloat(string(raw), 64) // 0 for null, and infinite beyond the range
	return int64(min(max(n, 0), maxNumber))
}

// Rewrite returns a copy of value, from which h was parsed, with other numbers. All other bytes stay as they are.
func (h Head) Rewrite(value []byte, due, tries int64) []byte {
	d, t := h.dueAt, h.triesAt
	switch {
	case t.end == 0:
		return fmt.Appendf(nil, `%s%d,"tries":%d%s`, value[:d.start], due, tries, value[d.end:])
	case d.start < t.start:
		return fmt.Appendf(nil, "%s%d%s%d%s", value[:d.start], due, value[d.end:t.start], tries, value[t.end:])
	}
	return fmt.Appendf(nil, "%s%d%s%d%s", value[:t.start], tries, value[t.end:d.start], due, value[d.end:])
}
