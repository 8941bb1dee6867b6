package textfile

import (
	"bufio"
	"bytes"
)

// lineEnds converts classic Mac line endings (\r alone) to \n. The first line ending determines the style.
//
// known is set once that ending has been seen, and old if it was \r alone.
type lineEnds struct {
	in         *bufio.Reader
	known, old bool
}

func (l *lineEnds) Read(p []byte) (int, error) {
	if !l.known {
		if _, err := l.in.Peek(1); err != nil {
			return 0, err
		}
		p = p[:min(len(p), l.look())]
	}

	n, err := l.in.Read(p)
	for i, c := range p[:n] {
		if l.old && c == '\r' {
			p[i] = '\n'
		}
	}
	return n, err
}

// look tries to detect the style, and returns how many bytes can safely be read. It waits for more input only if the
// buffer has nothing but a \r, so that a line from a pipe or terminal is not held back.
func (l *lineEnds) look() int {
	some, _ := l.in.Peek(l.in.Buffered())
	at := bytes.IndexAny(some, "\r\n")
	switch {
	case at < 0:
		// There is no line ending yet.
		return len(some)
	case some[at] == '\n':
		// The first line ends with \n, so nothing has to be converted.
	case at < len(some)-1:
		l.old = some[at+1] != '\n'
	case at > 0:
		// The byte after the \r has not arrived, so stop before the \r.
		return at
	default:
		// The buffer has only the \r. The next byte, or the end of the input, decides.
		next := peek(l.in, 2)
		l.old = next == "\r" || next[1] != '\n'
	}

	l.known = true
	return l.in.Size()
}
