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
	"slices"
	"strconv"
	"time"

	"dht/events"
)

// maxNumber is the largest "due" or "tries", so that sums cannot overflow, and JavaScript reads them exactly.
const maxNumber = 1 << 52

// Head is the two numbers of a job.
type Head struct {
	Due   int64
	Tries int64

	IsParked bool // it has the numbers "failed" and "tries", and no "due"

	dueName, dueAt, triesAt span // triesAt is zero if the field is missing
	failed                  span // the whole member; zero if it is missing
}

// span is the position of a number in a value.
type span struct{ start, end int }

// Parse returns the head of value, and reports whether value is a job.
func Parse(value []byte) (h Head, isJob bool) {
	in := jsontext.NewDecoder(bytes.NewBuffer(value), jsontext.AllowInvalidUTF8(true))
	if open, err := in.ReadToken(); err != nil || open.Kind() != '{' {
		return Head{}, false
	}

	hasFailed := false
	for in.PeekKind() == '"' {
		quoted, err := in.ReadValue()
		if err != nil {
			return Head{}, false
		}
		nameAt := lastRead(in, quoted)
		unquoted, _ := jsontext.AppendUnquote(nil, quoted) // invalid UTF-8 is replaced
		name := string(unquoted)

		raw, err := in.ReadValue()
		if err != nil {
			return Head{}, false
		}

		at := lastRead(in, raw)
		switch kind := raw.Kind(); {
		case name == "due" && kind == '0':
			h.Due = parseNumber(raw)
			h.dueName = nameAt
			h.dueAt = at
		case name == "failed":
			h.failed = span{nameAt.start, at.end}
			hasFailed = kind == '0'
		case name == "tries" && (kind == '0' || kind == 'n'):
			h.Tries = parseNumber(raw)
			h.triesAt = at
		case name == "tries": // it is the application's own field, which must not be replaced
			return Head{}, false
		}
	}

	if _, err := in.ReadToken(); err != nil {
		return Head{}, false
	}
	if h.dueAt.end == 0 {
		return Head{IsParked: hasFailed && h.triesAt.end != 0}, false
	}
	return h, true
}

// lastRead returns the position of raw, which in has just returned.
func lastRead(in *jsontext.Decoder, raw []byte) span {
	end := int(in.InputOffset())
	return span{end - len(raw), end}
}

// parseNumber accepts fractions, because many languages have the time only as a floating-point number.
func parseNumber(raw []byte) int64 {
	n, _ := strconv.ParseFloat(string(raw), 64) // 0 for null, and infinite beyond the range
	return int64(min(max(n, 0), maxNumber))
}

// DueSince returns when the job of the given version is due. That is not before it was written, so that new jobs with
// "due":0 do not pass those that are retried.
func (h Head) DueSince(version events.Version, now time.Time) int64 {
	return max(h.Due, min(version.Time().UnixMilli(), now.UnixMilli()))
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

// Park returns a copy of value, from which h was parsed, in which "failed" with the given time replaces "due". It is
// then no job any more.
func (h Head) Park(value []byte, at int64) []byte {
	// A job that was enqueued again may still have the time of its earlier failure. A comma separates that from "due".
	if old := h.failed; old.end != 0 {
		if old.start < h.dueName.start {
			old.end += bytes.IndexByte(value[old.end:], ',') + 1
		} else {
			old.start = bytes.LastIndexByte(value[:old.start], ',')
		}
		value = slices.Concat(value[:old.start], value[old.end:])
		h, _ = Parse(value)
	}

	return fmt.Appendf(nil, `%s"failed":%d%s`, value[:h.dueName.start], at, value[h.dueAt.end:])
}
