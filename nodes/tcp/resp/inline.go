package resp

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// inline reads a command in the inline format, which people type: words on a line, which may be quoted. It returns
// false without an error if the line is not complete yet.
func (r *Reader) inline() (args [][]byte, ok bool, err error) {
	b := r.buf[r.start:r.end]
	i := bytes.IndexByte(b, '\n')
	overflows := i < 0 && len(b) > maxInline
	if i > maxInline || overflows {
		return nil, false, fmt.Errorf("%w: too big inline request", ErrProtocol)
	}
	if i < 0 {
		return nil, false, nil
	}

	r.start += i + 1
	first := len(r.args)
	all, err := words(r.args, bytes.TrimSuffix(b[:i], []byte{'\r'}))
	if err != nil {
		return nil, false, err
	}
	r.args = all
	if len(all)-first > r.limits.Args {
		return nil, false, fmt.Errorf("%w: too many arguments", ErrProtocol)
	}
	return slices.Clip(all[first:]), true, nil
}

const blanks = " \t\v\f\r\x00"

// words splits a line as Redis does, and appends the words to args. Double quotes allow all escapes, and single quotes
// only \'. Words without quotes alias the line.
func words(args [][]byte, line []byte) ([][]byte, error) {
	for {
		line = bytes.TrimLeft(line, blanks)
		if len(line) == 0 {
			return args, nil
		}
		word, rest, err := cutWord(line)
		if err != nil {
			return nil, err
		}
		args = append(args, word)
		line = rest
	}
}

// cutWord returns the first word of line, which must not begin with a blank.
func cutWord(line []byte) (word, rest []byte, err error) {
	i := bytes.IndexAny(line, blanks+`"'`)
	switch {
	case i < 0:
		return line, nil, nil
	case line[i] != '"' && line[i] != '\'':
		return line[:i:i], line[i:], nil
	}

	// A quote may begin in the middle of a word, but must end it.
	if word, rest, err = quoted(bytes.Clone(line[:i]), line[i+1:], line[i]); err != nil {
		return nil, nil, err
	}
	if len(rest) > 0 && strings.IndexByte(blanks, rest[0]) < 0 {
		return nil, nil, errUnbalanced()
	}
	return word, rest, nil
}

func errUnbalanced() error { return fmt.Errorf("%w: unbalanced quotes in request", ErrProtocol) }

// quoted appends the text of line up to the closing quote to word, and returns what follows that quote.
func quoted(word, line []byte, quote byte) (_, rest []byte, err error) {
	for len(line) > 0 {
		c := line[0]
		switch {
		case c == quote:
			return word, line[1:], nil
		case c == '\\' && len(line) > 1 && quote == '"':
			c, n := escape(line)
			word = append(word, c)
			line = line[n:]
			continue
		case c == '\\' && len(line) > 1 && line[1] == '\'':
			c = '\''
			line = line[1:]
		}
		word = append(word, c)
		line = line[1:]
	}
	return nil, nil, errUnbalanced()
}

// escape decodes the escape sequence at the start of b, and returns its length.
func escape(b []byte) (c byte, n int) {
	if b[1] == 'x' && len(b) >= 4 {
		if value, err := strconv.ParseUint(string(b[2:4]), 16, 8); err == nil {
			return byte(value), 4
		}
	}

	const letters, controls = "nrtba", "\n\r\t\b\a"
	if i := strings.IndexByte(letters, b[1]); i >= 0 {
		return controls[i], 2
	}
	return b[1], 2
}
