package resp

import (
	"bytes"
	"fmt"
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
	if args, err = words(r.args, bytes.TrimSuffix(b[:i], []byte{'\r'})); err == nil {
		r.args = args
		args = args[first:len(args):len(args)]
	}

	if err == nil && len(args) > r.limits.Args {
		err = fmt.Errorf("%w: too many arguments", ErrProtocol)
	}
	return args, err == nil, err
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
		high := hex(b[2])
		low := hex(b[3])
		if high >= 0 && low >= 0 {
			return byte(high<<4 | low), 4
		}
	}

	switch b[1] {
	case 'n':
		return '\n', 2
	case 'r':
		return '\r', 2
	case 't':
		return '\t', 2
	case 'b':
		return '\b', 2
	case 'a':
		return '\a', 2
	}
	return b[1], 2
}

// hex returns the value of a hexadecimal digit, or -1.
func hex(c byte) int {
	switch {
	case '0' <= c && c <= '9':
		return int(c - '0')
	case 'a' <= c && c <= 'f':
		return int(c-'a') + 10
	case 'A' <= c && c <= 'F':
		return int(c-'A') + 10
	}
	return -1
}
