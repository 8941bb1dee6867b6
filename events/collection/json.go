package collection

import (
	"bytes"
	"encoding/base64"
	"errors"
	"math"
	"strconv"

	"dht/events/jsontext"
)

const (
	kindField     = "$dht"
	elementsField = "value"
	binaryPrefix  = "base64:"
)

var errInvalid = errors.New("not a collection")

// KindOf returns the type of a stored value.
func KindOf(value []byte) Kind {
	if c, ok := Decode(value); ok {
		return c.kind
	}
	return String
}

// Decode parses a stored value, and reports whether it is a collection. Users may edit values, so it accepts
// whitespace and elements in any order. The last of several elements with one name wins. The result aliases value.
func Decode(value []byte) (c *Collection, ok bool) {
	// The kind must come first, so that most other values are recognized as strings by their first field.
	s := jsontext.NewScanner(value)
	fields := 0
	err := s.Object(func(field []byte) error {
		fields++
		switch {
		case fields == 1 && string(field) == kindField:
			kind, err := s.Text()
			c = New(Kind(kind))
			return err
		case fields == 2 && string(field) == elementsField:
			return c.decodeElements(&s)
		}
		return errInvalid
	})
	if err != nil || fields != 2 || len(bytes.TrimLeft(s.Rest(), " \t\r\n")) > 0 {
		return nil, false
	}
	return c, true
}

func (c *Collection) decodeElements(s *jsontext.Scanner) error {
	// Estimate the number of elements from the `",` between them, so that the slice and the map need not grow.
	expected := bytes.Count(s.Rest(), []byte(`",`)) + 1
	c.elements = make([]Element, 0, expected)
	c.index = make(map[string]int, expected)

	switch c.kind {
	case Set:
		return s.Array(func() error {
			name, err := s.Text()
			if err != nil {
				return err
			}
			return c.decodeElement(name, nil)
		})
	case Hash, SortedSet:
		return s.Object(func(name []byte) error {
			value, err := s.Text()
			if err != nil {
				return err
			}
			return c.decodeElement(name, value)
		})
	}
	return errInvalid
}

func (c *Collection) decodeElement(name, value []byte) error {
	name, err := decodeText(name)
	if err != nil {
		return err
	}
	e := Element{Name: name}
	if c.kind == SortedSet {
		e.Score, err = ParseScore(value)
	} else {
		e.Value, err = decodeText(value)
	}
	if err != nil {
		return err
	}
	c.Put(e)
	return nil
}

// decodeText is the inverse of [appendText], after the JSON string has been read.
func decodeText(text []byte) ([]byte, error) {
	if encoded, ok := bytes.CutPrefix(text, []byte(binaryPrefix)); ok {
		return base64.StdEncoding.AppendDecode(nil, encoded)
	}
	return text, nil
}

// ParseScore parses a number or an infinity. It rejects NaN and numbers that overflow.
func ParseScore(text []byte) (float64, error) {
	score, err := strconv.ParseFloat(string(text), 64)
	// Go accepts underscores between digits, and Redis does not.
	if math.IsNaN(score) || bytes.ContainsRune(text, '_') {
		return 0, strconv.ErrSyntax
	}
	return score, err
}

// Append appends the stored form of c to dst.
func (c *Collection) Append(dst []byte) []byte {
	dst = append(dst, `{"`+kindField+`":"`...)
	dst = append(dst, c.kind...)
	dst = append(dst, `","`+elementsField+`":`...)
	return append(c.appendElements(dst), '}')
}

// String returns a shorter form for display, such as: set ["a","b"].
func (c *Collection) String() string { return string(c.appendElements([]byte(c.kind + " "))) }

func (c *Collection) appendElements(dst []byte) []byte {
	brackets := "{}"
	if c.kind == Set {
		brackets = "[]"
	}
	dst = append(dst, brackets[0])
	for i, e := range c.Elements() {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = c.appendElement(dst, e)
	}
	return append(dst, brackets[1])
}

func (c *Collection) appendElement(dst []byte, e Element) []byte {
	dst = appendText(dst, e.Name)
	switch c.kind {
	case Hash:
		dst = appendText(append(dst, ':'), e.Value)
	case SortedSet:
		dst = appendScore(append(dst, ':'), e.Score)
	}
	return dst
}

// appendText appends text as a JSON string. It uses base64 if text is binary or begins with binaryPrefix.
func appendText(dst, text []byte) []byte {
	if !bytes.HasPrefix(text, []byte(binaryPrefix)) {
		if out, ok := jsontext.AppendReadable(dst, text); ok {
			return out
		}
	}
	dst = append(dst, `"`+binaryPrefix...)
	dst = base64.StdEncoding.AppendEncode(dst, text)
	return append(dst, '"')
}

// appendScore appends the fewest digits that identify score, as a JSON string.
func appendScore(dst []byte, score float64) []byte {
	dst = append(dst, '"')
	switch size := math.Abs(score); {
	case math.IsInf(score, 1):
		dst = append(dst, "inf"...)
	case math.IsInf(score, -1):
		dst = append(dst, "-inf"...)
	case size >= 1 && size < 1e21: // timestamps are easier to read without an exponent
		dst = strconv.AppendFloat(dst, score, 'f', -1, 64)
	default:
		dst = strconv.AppendFloat(dst, score, 'g', -1, 64)
	}
	return append(dst, '"')
}
