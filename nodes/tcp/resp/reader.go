package resp

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strconv"
)

// ErrProtocol is wrapped by every violation of the protocol or of a limit. Such an error's text, "Protocol error: …",
// can be sent to the client. The stream is unusable afterwards.
//
//lint:ignore ST1005 clients know the text
var ErrProtocol = errors.New("Protocol error")

// Limits bound a reader's input. All but Skip are required.
type Limits struct {
	Args    int // arguments of one command
	Bulk    int // bytes of one argument, or of one reply
	Command int // bytes of one command with all its framing
	Skip    int // bytes of an oversized argument that is skipped; see Oversize
}

const (
	maxInline  = 64 << 10 // as in Redis
	maxLine    = 64       // of a length, with its type byte
	maxError   = 4 << 10  // of a one-line reply
	restBuf    = 512      // buffer size after [Reader.Rest]
	firstBuf   = 16 << 10 // buffer size once input arrives
	largestBuf = 64 << 10 // largest buffer that is kept between commands, and for which Grow is not called
)

// Reader parses commands or replies from a stream. It is not safe for concurrent use.
//
// The caller repeats three steps. Fill waits for bytes. Next or NextReply parse what has arrived, and return slices of
// the buffer. Release ends the use of those slices, which the next Fill would invalidate too. Rest frees the buffer of
// an idle connection.
//
// A command is an array of bulk strings, each of which has its length in front: "*2\r\n$3\r\nGET\r\n$1\r\nk\r\n".
type Reader struct {
	// Grow, if not nil, is called with the number of bytes before a command takes unusually much memory, and with 0
	// when that is released. It may block; an error ends the reading.
	Grow func(bytes int) error
	// Keep raises the size of the largest buffer that is retained between commands.
	Keep int

	src    io.Reader
	grown  int // the last argument of Grow
	limits Limits
	buf    []byte
	start  int // of the unparsed input
	end    int // of the buffered input

	// The state of a partly received command, which avoids parsing it again. Positions are relative to start.
	pos          int      // where parsing continues
	left         int      // arguments to come
	spans        []span   // the arguments so far; positions stay valid when the buffer is moved
	args         [][]byte // the arguments of the commands that were returned since Release
	skip         int      // remaining bytes of an oversized argument
	oversize     int      // size of the command's longest skipped argument
	lastOversize int      // likewise for the last command returned
}

type span struct{ from, to uint32 } // commands are shorter than 4 GiB

const (
	// The bytes that each argument takes in spans and in args.
	spanSize = 8
	argSize  = 24
	fewArgs  = 4096 // up to this many arguments, Grow is not called
)

// NewReader reads from src.
func NewReader(src io.Reader, limits Limits) *Reader {
	return &Reader{src: src, limits: limits}
}

// Limit sets the limits for the following commands.
func (r *Reader) Limit(limits Limits) { r.limits = limits }

// Rest releases most of the reader's memory, unless a command is partly received.
func (r *Reader) Rest() {
	if r.Partial() {
		return
	}
	r.buf = make([]byte, restBuf)
	r.start = 0
	r.end = 0
	r.spans = nil
	r.args = nil
}

// Partial reports whether a command has arrived in part.
func (r *Reader) Partial() bool { return r.end > r.start }

// Buffered returns the number of bytes that were read and belong to no complete command yet.
func (r *Reader) Buffered() int { return r.end - r.start }

// Room returns the used and the free bytes of the buffer.
func (r *Reader) Room() (used, free int) { return r.end, len(r.buf) - r.end }

// Oversize returns the size of an argument of the last command that exceeded the limits, or 0. That argument was
// skipped and returned empty; the stream remains usable.
func (r *Reader) Oversize() int { return r.lastOversize }

// Fill waits for more bytes. Errors are those of the source, io.EOF among them.
// A reply or command longer than the limits is noticed by Next.
func (r *Reader) Fill() error {
	if err := r.compact(); err != nil {
		return err
	}
	n, err := r.src.Read(r.buf[r.end:])
	r.end += n
	if n > 0 {
		return nil
	}
	if err == nil {
		err = io.ErrNoProgress
	}
	return err
}

// nextSize returns the size of the buffer for the next read. It climbs from restBuf over firstBuf to largestBuf, and
// then doubles, but only when it is full of unparsed input.
func (r *Reader) nextSize() int {
	switch size := len(r.buf); {
	case r.Buffered() == 0 && size > max(largestBuf, r.Keep): // a large command is over
		return firstBuf
	case size == 0, size < firstBuf && r.end > 0: // the first read, or input has arrived after Rest
		return firstBuf
	case size < largestBuf && r.end == size: // the last read has filled the buffer
		return largestBuf
	case r.Buffered() == size:
		return 2 * size
	}
	return len(r.buf)
}

// compact moves the unparsed input to the front of a buffer of [Reader.nextSize].
func (r *Reader) compact() error {
	rest := r.buf[r.start:r.end]
	size := r.nextSize()
	if err := r.grow(size, len(r.spans)); err != nil {
		return err
	}

	switch {
	case size != len(r.buf):
		r.buf = make([]byte, size)
	case r.start == 0:
		return nil
	}
	r.end = copy(r.buf, rest)
	r.start = 0
	return nil
}

// grow reports to [Reader.Grow] how much memory a buffer and the given number of arguments take. Small amounts count as
// nothing, and a decrease is reported only when it reaches zero.
func (r *Reader) grow(buffer, args int) error {
	bytes := 0
	if buffer > largestBuf {
		bytes += buffer
	}
	if args > fewArgs {
		bytes += args * (spanSize + argSize)
	}

	shrinksPartly := bytes < r.grown && bytes > 0
	if r.Grow == nil || bytes == r.grown || shrinksPartly {
		return nil
	}
	r.grown = bytes
	return r.Grow(bytes)
}

// Next returns the next command, and whether there was one. It skips empty ones. Errors wrap [ErrProtocol].
func (r *Reader) Next() (args [][]byte, ok bool, err error) {
	r.lastOversize = 0
	for r.end > r.start {
		// At the start of a command, the first byte tells an array from an inline command.
		if r.left == 0 && r.pos == 0 {
			if r.buf[r.start] != '*' {
				args, ok, err = r.inline()
				if !ok || err != nil || len(args) > 0 {
					return args, ok, err
				}
				continue
			}
			if ok, err = r.begin(); !ok || err != nil {
				return nil, false, err
			}
		}

		if ok, err = r.bulks(); !ok || err != nil {
			return nil, false, err
		}
		args = r.command()
		if len(args) > 0 {
			return args, true, nil
		}
	}
	return nil, false, nil
}

// begin reads how many arguments a command has.
func (r *Reader) begin() (ok bool, err error) {
	n, ok, err := r.length("invalid multibulk length")
	if !ok || err != nil {
		return false, err
	}
	if n > r.limits.Args {
		return false, fmt.Errorf("%w: invalid multibulk length", ErrProtocol)
	}
	r.left = max(n, 0) // Redis treats a negative count as zero
	return true, nil
}

// bulks reads as many arguments as have arrived, and reports whether the command is complete.
func (r *Reader) bulks() (ok bool, err error) {
	for ; r.left > 0; r.left-- {
		if r.skip > 0 {
			ok = r.skipArgument()
		} else {
			ok, err = r.bulk()
		}
		if !ok || err != nil {
			return false, err
		}
	}
	return true, nil
}

// bulk reads one argument, and reports whether it is complete. It starts to skip an oversized one, and r.skip is then
// positive until the rest has arrived.
func (r *Reader) bulk() (ok bool, err error) {
	header := r.pos // of the length line, such as "$3\r\n"
	if r.start+header == r.end {
		return false, nil
	}
	if c := r.buf[r.start+header]; c != '$' {
		return false, fmt.Errorf("%w: expected '$', got '%s'", ErrProtocol, printable(c))
	}

	size, ok, err := r.length("invalid bulk length")
	if !ok || err != nil {
		return false, err
	}

	// Unless the whole argument is here, pos returns to its length line. That is then skipped with it, or parsed again
	// when more has arrived.
	switch tooLong := size > r.limits.Bulk || r.pos+size > r.limits.Command; {
	case size < 0, tooLong && size > r.limits.Skip:
		return false, fmt.Errorf("%w: invalid bulk length", ErrProtocol)
	case tooLong:
		r.oversize = max(r.oversize, size, 1) // even an empty argument can exceed limits.Command, and 0 means none
		r.skip = r.pos - header + size + len("\r\n")
		r.pos = header
		return r.skipArgument(), nil
	case r.start+r.pos+size+len("\r\n") > r.end:
		r.pos = header
		return false, nil
	}

	end := r.pos + size
	if r.buf[r.start+end] != '\r' || r.buf[r.start+end+1] != '\n' {
		return false, fmt.Errorf("%w: expected CRLF after a bulk string", ErrProtocol)
	}

	// Many small arguments take more memory in spans and args than in the buffer.
	if len(r.spans) == cap(r.spans) && len(r.spans) >= fewArgs {
		if err := r.grow(len(r.buf), 2*len(r.spans)); err != nil {
			return false, err
		}
	}
	r.spans = append(r.spans, span{uint32(r.pos), uint32(end)})
	r.pos = end + 2
	return true, nil
}

// skipArgument discards the buffered part of an oversized argument, and reports whether that was its end.
func (r *Reader) skipArgument() bool {
	from := r.start + r.pos
	n := min(r.skip, r.end-from)
	r.end = from + copy(r.buf[from:], r.buf[from+n:r.end])
	r.skip -= n
	if r.skip > 0 {
		return false
	}
	r.spans = append(r.spans, span{uint32(r.pos), uint32(r.pos)})
	return true
}

// command converts the spans to arguments, and consumes the command.
func (r *Reader) command() [][]byte {
	first := len(r.args)
	for _, s := range r.spans {
		r.args = append(r.args, r.buf[r.start+int(s.from):r.start+int(s.to):r.start+int(s.to)])
	}
	r.spans = r.spans[:0]
	r.start += r.pos
	r.pos = 0
	r.lastOversize = r.oversize
	r.oversize = 0
	return r.args[first:len(r.args):len(r.args)]
}

// Release lets the reader reuse the memory of the commands that it has returned. Their arguments must not be used
// afterwards.
func (r *Reader) Release() {
	clear(r.args)
	r.args = r.args[:0]
	if cap(r.args) > fewArgs {
		r.args = nil
	}
	if cap(r.spans) > fewArgs && len(r.spans) == 0 {
		r.spans = nil
	}
}

// length parses a line such as "*3" at pos, and advances past it if it is complete. Any negative number is returned as
// -1. complaint is the text of the error for an invalid line.
func (r *Reader) length(complaint string) (n int, ok bool, err error) {
	b := r.buf[r.start+r.pos : r.end]
	if n, size := shortLength(b); size > 0 {
		r.pos += size
		return n, true, nil
	}

	line, ok, err := cutLine(b, maxLine, complaint)
	if !ok || err != nil {
		return 0, ok, err
	}
	n64, numErr := parseInt(line[1:])
	if numErr != nil || n64 > 1<<31-1 {
		return 0, false, fmt.Errorf("%w: %s", ErrProtocol, complaint)
	}
	r.pos += len(line) + 2
	return int(max(n64, -1)), true, nil
}

// shortLength is the fast path for a type byte, a few digits and CRLF. size is 0 for any other line.
func shortLength(b []byte) (n, size int) {
	for i := 1; i < min(len(b)-1, 9); i++ {
		c := b[i]
		switch {
		case '0' <= c && c <= '9':
			n = 10*n + int(c-'0')
			continue
		case c == '\r' && b[i+1] == '\n' && i > 1 && (b[1] != '0' || i == 2): // some digits, and no leading zero
			return n, i + 2
		}
		return 0, 0
	}
	return 0, 0
}

// cutLine returns the line at the front of b without its CRLF. ok is false if it has not arrived completely. A line
// that exceeds limit or lacks the CR is an error, with the text complaint.
func cutLine(b []byte, limit int, complaint string) (line []byte, ok bool, err error) {
	i := bytes.IndexByte(b, '\n')
	switch {
	case i > limit, i < 0 && len(b) > limit, i == 0, i > 0 && b[i-1] != '\r':
		return nil, false, fmt.Errorf("%w: %s", ErrProtocol, complaint)
	case i < 0:
		return nil, false, nil
	}
	return b[:i-1], true, nil
}

// parseInt is like strconv.ParseInt for bytes. Like Redis, it rejects non-canonical forms such as "+5", "05" and "-0".
func parseInt(b []byte) (n int64, err error) {
	digits := b
	if len(b) > 0 && b[0] == '-' {
		digits = b[1:]
	}
	if len(digits) == 0 {
		return 0, strconv.ErrSyntax
	}
	if digits[0] == '0' && len(b) > 1 { // a leading zero, or "-0"
		return 0, strconv.ErrSyntax
	}

	// Up to 18 digits cannot overflow.
	if len(digits) > 18 {
		return strconv.ParseInt(string(b), 10, 64)
	}

	for _, c := range digits {
		if c < '0' || c > '9' {
			return 0, strconv.ErrSyntax
		}
		n = n*10 + int64(c-'0')
	}
	if len(digits) < len(b) {
		n = -n
	}
	return n, nil
}

func printable(c byte) string {
	if c < ' ' || c > '~' {
		return fmt.Sprintf("\\x%02x", c)
	}
	return string(rune(c))
}
