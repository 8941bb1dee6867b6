package jsontext

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math"
	"unicode/utf8"
)

// Scanner reads JSON values without copying. Each method consumes one value at the current position, which is
// undefined after an error. Errors name the column and the expected input.
type Scanner struct {
	buf []byte
	pos int
}

// NewScanner returns a scanner at the start of buf.
func NewScanner(buf []byte) Scanner { return Scanner{buf: buf} }

// MaxDepth bounds how deep a skipped value may nest.
const MaxDepth = 16

// Rest returns the unread input.
func (s *Scanner) Rest() []byte { return s.buf[s.pos:] }

// Peek returns the next byte without consuming it, or 0 at the end.
func (s *Scanner) Peek() byte {
	if s.pos < len(s.buf) {
		return s.buf[s.pos]
	}
	return 0
}

func (s *Scanner) accept(c byte) bool {
	if s.Peek() != c {
		return false
	}
	s.pos++
	return true
}

// Literal consumes word if it comes next, and reports whether it did.
func (s *Scanner) Literal(word string) bool {
	if !bytes.HasPrefix(s.buf[s.pos:], []byte(word)) {
		return false
	}
	s.pos += len(word)
	return true
}

func (s *Scanner) space() {
	for s.pos < len(s.buf) {
		switch s.buf[s.pos] {
		case ' ', '\t', '\r', '\n':
			s.pos++
		default:
			return
		}
	}
}

func (s *Scanner) fail(want string) error {
	if s.pos >= len(s.buf) {
		return fmt.Errorf("it ends where %s is expected", want)
	}
	return fmt.Errorf("column %d is %q, not %s", s.pos+1, s.buf[s.pos], want)
}

// Object reads an object, skipping leading space. It calls field with each name, and field must consume the value.
func (s *Scanner) Object(field func(name []byte) error) error {
	s.space()
	if !s.accept('{') {
		return s.fail("'{'")
	}
	s.space()
	if s.accept('}') {
		return nil
	}

	for {
		s.space()
		name, err := s.Text()
		if err != nil {
			return err
		}

		s.space()
		if !s.accept(':') {
			return s.fail("':'")
		}

		s.space()
		if err := field(name); err != nil {
			return err
		}

		s.space()
		if s.accept('}') {
			return nil
		}
		if !s.accept(',') {
			return s.fail("',' or '}'")
		}
	}
}

// Array reads an array. It calls element before each value, and element must consume that value.
func (s *Scanner) Array(element func() error) error {
	if !s.accept('[') {
		return s.fail("'['")
	}
	s.space()
	if s.accept(']') {
		return nil
	}
	for {
		s.space()
		if err := element(); err != nil {
			return err
		}
		s.space()
		if s.accept(']') {
			return nil
		}
		if !s.accept(',') {
			return s.fail("',' or ']'")
		}
	}
}

// Text reads a string. It aliases the buffer unless the string holds escapes.
func (s *Scanner) Text() ([]byte, error) {
	if !s.accept('"') {
		return nil, s.fail("a string")
	}

	buf := s.buf
	start := s.pos
	plain := true
	// all is the bitwise OR of the bytes. It shows whether the string is ASCII, and so needs no check for UTF-8.
	all := byte(0)
	for i := start; i < len(buf); i++ {
		c := buf[i]
		switch {
		case c == '"':
			s.pos = i + 1
			return resolve(buf[start:i:i], start, plain, all < utf8.RuneSelf)
		case c == '\\':
			plain = false
			i++
		case c < ' ':
			s.pos = i
			return nil, s.fail("part of a string")
		}
		all |= c
	}

	s.pos = len(buf)
	return nil, s.fail("'\"'")
}

// resolve validates and unescapes the contents of a string. plain means that raw has no escapes. column is for errors.
func resolve(raw []byte, column int, plain, ascii bool) ([]byte, error) {
	if !ascii && !utf8.Valid(raw) {
		return nil, fmt.Errorf("the string at column %d is %w", column, ErrNotUTF8)
	}
	if plain {
		return raw, nil
	}
	text, err := unescape(raw)
	if err != nil {
		return nil, fmt.Errorf("the string at column %d has %w", column, err)
	}
	return text, nil
}

// Base64 reads a string of standard, padded base64.
func (s *Scanner) Base64() ([]byte, error) {
	start := s.pos
	t, err := s.Text()
	if err != nil {
		return nil, err
	}
	b, err := base64.StdEncoding.DecodeString(string(t))
	if err != nil {
		return nil, fmt.Errorf("the string at column %d is not standard, padded base64", start+1)
	}
	return b, nil
}

// Texts reads an array of strings.
func (s *Scanner) Texts() (list []string, err error) {
	err = s.Array(func() error {
		t, err := s.Text()
		list = append(list, string(t))
		return err
	})
	if err != nil {
		return nil, err
	}
	return list, nil
}

// Integer reads a whole number of 64 bits, without exponent or fraction.
func (s *Scanner) Integer() (int64, error) {
	start := s.pos
	n := int64(0)
	negative := s.accept('-')
	digits := s.pos

	for ; s.pos < len(s.buf) && '0' <= s.buf[s.pos] && s.buf[s.pos] <= '9'; s.pos++ {
		digit := int64(s.buf[s.pos] - '0')
		if n > (math.MaxInt64-digit)/10 {
			return 0, fmt.Errorf("the number at column %d does not fit in 64 bits", start+1)
		}
		n = 10*n + digit
	}

	// Refuse a number without digits, with a fraction, or with an exponent. c|0x20 is c in lower case.
	if c := s.Peek(); s.pos == digits || c == '.' || c|0x20 == 'e' {
		return 0, s.fail("a whole number")
	}
	if s.buf[digits] == '0' && s.pos > digits+1 {
		return 0, fmt.Errorf("the number at column %d begins with 0", start+1)
	}
	if negative {
		n = -n
	}
	return n, nil
}

// Boolean reads true or false.
func (s *Scanner) Boolean() (bool, error) {
	switch {
	case s.Literal("true"):
		return true, nil
	case s.Literal("false"):
		return false, nil
	}
	return false, s.fail("true or false")
}

// Skip passes over one value of any kind, which nests no deeper than [MaxDepth].
func (s *Scanner) Skip() error { return s.skip(0) }

func (s *Scanner) skip(depth int) error {
	switch c := s.Peek(); {
	case c == '"':
		_, err := s.Text()
		return err
	case (c == '{' || c == '[') && depth == MaxDepth:
		return fmt.Errorf("the value at column %d is nested more than %d levels deep", s.pos+1, MaxDepth)
	case c == '{':
		return s.Object(func([]byte) error { return s.skip(depth + 1) })
	case c == '[':
		return s.Array(func() error { return s.skip(depth + 1) })
	case c == '-', '0' <= c && c <= '9':
		return s.skipNumber()
	case s.Literal("true"), s.Literal("false"), s.Literal("null"):
		return nil
	}
	return s.fail("a JSON value")
}

func (s *Scanner) skipNumber() error {
	start := s.pos
	for s.pos < len(s.buf) && bytes.IndexByte([]byte("+-.eE0123456789"), s.buf[s.pos]) >= 0 {
		s.pos++
	}
	if !json.Valid(s.buf[start:s.pos]) {
		return fmt.Errorf("invalid JSON number at column %d", start+1)
	}
	return nil
}

// EndOfLine consumes the rest of the line, which must be blank, and its newline.
func (s *Scanner) EndOfLine() error {
	for s.accept(' ') || s.accept('\t') || s.accept('\r') {
	}
	if s.pos == len(s.buf) || s.accept('\n') {
		return nil
	}
	return s.fail("the end of the line")
}
