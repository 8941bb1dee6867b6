package textfile

import (
	"bufio"
	"errors"
	"io"
	"unicode/utf16"
	"unicode/utf8"
)

// utf16Reader converts UTF-16 to UTF-8. A lone surrogate is an error, because replacing it could make two keys equal.
type utf16Reader struct {
	in        *bufio.Reader
	bigEndian bool
	left      []byte // the bytes of the last character that did not fit into the last read
}

func (u *utf16Reader) Read(p []byte) (n int, err error) {
	for n < len(p) && err == nil {
		if len(u.left) == 0 {
			// A character takes up to 4 bytes, so with fewer in the buffer the next one might block.
			if n > 0 && u.in.Buffered() < 4 { // do not wait while there is something to return
				return n, nil
			}
			var r rune
			if r, err = u.next(); err == nil {
				u.left = utf8.AppendRune(u.left[:0], r)
			}
		}
		copied := copy(p[n:], u.left)
		n += copied
		u.left = u.left[copied:]
	}
	return n, err
}

// next reads one character, which is one unit or a surrogate pair.
func (u *utf16Reader) next() (rune, error) {
	first, err := u.unit()
	if err != nil || !utf16.IsSurrogate(first) {
		return first, err
	}
	second, err := u.unit()
	if r := utf16.DecodeRune(first, second); r != utf8.RuneError {
		return r, nil
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return 0, err
	}
	return 0, errors.New("it is UTF-16, and has half a character")
}

// unit reads one 16-bit code unit.
func (u *utf16Reader) unit() (rune, error) {
	a, err := u.in.ReadByte()
	if err != nil {
		return 0, err
	}
	b, err := u.in.ReadByte()
	if errors.Is(err, io.EOF) {
		err = errors.New("it is UTF-16, and ends within a character")
	}
	if u.bigEndian {
		a, b = b, a
	}
	return rune(a) | rune(b)<<8, err
}
