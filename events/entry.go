package events

import (
	"encoding/base64"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"unicode/utf8"

	"dht/events/jsontext"
)

// An entry of a message is a head, which is one line of JSON, and a value. The value is either a field of the head,
// which is easier to write by hand, or the raw bytes after the line. This file has the parts that requests, answers and
// events share: scanner and body decode an entry, and head encodes one.

// body collects the fields of a head that describe its value.
type body struct {
	size   int64 // -1 if absent
	inline []byte
	inHead bool // the value is in the head
}

// field reads a field that describes the value, and skips any other.
func (b *body) field(s *scanner, name []byte) (err error) {
	switch string(name) {
	case "size":
		b.size, err = s.Integer()
		if err == nil && b.size < 0 {
			err = fmt.Errorf("%w: size %d is negative", ErrBadRequest, b.size)
		}
	case "value", "value64":
		if b.inHead {
			return fmt.Errorf("%w: the head has more than one value", ErrBadRequest)
		}
		b.inHead = true
		b.inline, err = s.bytes(name)
	default:
		err = s.Skip()
	}
	return err
}

// split returns the entry's value and the rest of the message.
func (b *body) split(s *scanner) (value, rest []byte, err error) {
	if err := s.EndOfLine(); err != nil {
		return nil, nil, unreadable("the head", err)
	}

	rest = s.Rest()
	switch {
	case b.inHead && b.size > 0:
		return nil, nil, fmt.Errorf("%w: the head has both a value and a size of %d: send only one", ErrBadRequest, b.size)
	case b.inHead:
		return b.inline, rest, nil
	case b.size < 0:
		// Without a size, the value is the rest of the message.
		return rest, nil, nil
	case b.size > int64(len(rest)):
		return nil, nil, fmt.Errorf("%w: size is %d bytes, but %d follow", ErrBadRequest, b.size, len(rest))
	}
	return rest[:b.size:b.size], rest[b.size:], nil
}

// scanner reads the fields of a head.
type scanner struct{ jsontext.Scanner }

func newScanner(msg []byte) scanner { return scanner{jsontext.NewScanner(msg)} }

// head reads a head. Every failure is [ErrBadRequest].
func (s *scanner) head(field func(name []byte) error) error {
	err := s.Object(field)
	if err == nil || errors.Is(err, ErrBadRequest) {
		return err
	}
	return unreadable("the head", err)
}

// unreadable converts err to an [ErrBadRequest] that names the malformed part.
func unreadable(what string, err error) error {
	text := strings.TrimPrefix(err.Error(), ErrBadRequest.Error()+": ")
	if errors.Is(err, jsontext.ErrNotUTF8) {
		text += "; send such bytes as base64 (key64, value64)"
	}
	return fmt.Errorf("%w: %s: %s", ErrBadRequest, what, text)
}

// clip truncates input that an error quotes, so that the answer fits in a message.
func clip(b []byte) []byte {
	const limit = 64
	if len(b) <= limit {
		return b
	}
	return append(append(make([]byte, 0, limit+len("…")), b[:limit]...), "…"...)
}

// natural reads a non-negative integer.
func (s *scanner) natural() (int64, error) {
	n, err := s.Integer()
	if err == nil && n < 0 {
		err = fmt.Errorf("%w: %d is negative", ErrBadRequest, n)
	}
	return n, err
}

// clampInt clamps n to the range of int, which may have 32 bits.
func clampInt(n int64) int { return int(max(math.MinInt, min(n, math.MaxInt))) }

// bytes reads a field as text, or as base64 if its name ends in "64".
func (s *scanner) bytes(name []byte) ([]byte, error) {
	if name[len(name)-1] == '4' {
		return s.Base64()
	}
	return s.Text()
}

// null skips a JSON null in an answer, where it counts as an absent field, and reports whether there was one. It does
// not accept a null for the fields value and value64.
func (s *scanner) null(name []byte) bool {
	return string(name) != "value" && string(name) != "value64" && s.Literal("null")
}

func (s *scanner) level() (Level, error) {
	t, err := s.Text()
	if err != nil {
		return "", err
	}
	return ParseLevel(string(t))
}

func (s *scanner) version() (Version, error) {
	t, err := s.Text()
	if err != nil {
		return Version{}, err
	}
	return ParseVersion(t)
}

func (s *scanner) mapID() (MapID, error) {
	t, err := s.Text()
	if err != nil {
		return MapID{}, err
	}
	return ParseMapID(t)
}

// word reads a string into w. It allocates only if w changes.
func (s *scanner) word(w *string) error {
	t, err := s.Text()
	if err == nil && string(t) != *w {
		*w = string(t)
	}
	return err
}

// head builds the line of JSON in front of a value. Zero fields are left out. sep is the byte to write before the next
// field: the opening brace at first, and then a comma.
type head struct {
	buf []byte
	sep byte
}

// name returns the head so far, followed by the name of a new field. The caller appends its value, and stores the
// result.
func (h *head) name(name string) []byte {
	b := append(h.buf, h.sep, '"')
	h.sep = ','
	b = append(b, name...)
	return append(b, '"', ':')
}

func (h *head) text(name, text string) {
	if text != "" {
		h.buf = jsontext.AppendString(h.name(name), []byte(text))
	}
}

func (h *head) texts(name string, list []string) {
	if len(list) == 0 {
		return
	}
	b := h.name(name)
	sep := byte('[')
	for _, t := range list {
		b = jsontext.AppendString(append(b, sep), []byte(t))
		sep = ','
	}
	h.buf = append(b, ']')
}

// bytes writes b as text where it is UTF-8, else as base64.
func (h *head) bytes(name string, b []byte) {
	switch {
	case len(b) == 0:
	case utf8.Valid(b):
		h.buf = jsontext.AppendString(h.name(name), b)
	default:
		h.buf = append(h.name(name+"64"), '"')
		h.buf = append(base64.StdEncoding.AppendEncode(h.buf, b), '"')
	}
}

func (h *head) integer(name string, n int64) {
	if n != 0 {
		h.buf = strconv.AppendInt(h.name(name), n, 10)
	}
}

func (h *head) version(v Version) { h.versionNamed("version", v) }

func (h *head) versionNamed(name string, v Version) {
	if !v.IsZero() {
		h.buf = appendVersion(h.name(name), v)
	}
}

func appendVersion(dst []byte, v Version) []byte {
	dst, _ = v.AppendText(append(dst, '"'))
	return append(dst, '"')
}

func (h *head) flag(name string, set bool) {
	if set {
		h.buf = append(h.name(name), "true"...)
	}
}

func (h *head) mapID(id MapID) {
	if id != (MapID{}) {
		h.buf = append(id.appendTo(append(h.name("map"), '"')), '"')
	}
}

// end closes the head and appends the value. last is set for the last entry of a message. If that entry has no value,
// it needs no size: without a size, the value is the rest of the message, which is then empty.
func (h *head) end(value []byte, last bool) []byte {
	if len(value) > 0 || !last {
		h.buf = strconv.AppendInt(h.name("size"), int64(len(value)), 10)
	}

	// A head without fields has not been opened yet.
	if h.sep == '{' {
		h.buf = append(h.buf, '{')
	}
	h.buf = append(h.buf, '}')

	if len(value) == 0 && last {
		return h.buf
	}
	return append(append(h.buf, '\n'), value...)
}
