// Package textfile reads text files as editors save them: in UTF-8, in UTF-16 with a byte order mark, compressed with
// gzip, and with any system's line endings. The result is UTF-8 without a byte order mark.
//
// Other encodings are rejected unless the caller names one. Errors identify the line, and name look-alike characters
// such as curly quotes and no-break spaces. [ParseEnv] parses .env files.
package textfile

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/flate"
	"compress/gzip"
	"errors"
	"fmt"
	"io"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/htmlindex"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// ErrNUL reports a NUL in the decoded text. [CheckUTF8] cannot reveal its causes, because NUL is valid in UTF-8.
var ErrNUL = errors.New("it has a NUL byte, so it may be UTF-16 without a byte order mark, UTF-32 or binary data: " +
	"save it as UTF-8 text")

// NewReader returns a reader that converts r to UTF-8. It reads lazily: after the first three bytes, which may be a
// byte order mark, it never waits for more input than it needs.
//
// name is an HTML encoding name, such as "windows-1252". It applies to text that has no byte order mark. If name is
// empty, such text is not converted. The caller passes the result to [CheckUTF8].
//
// The reader fails at a NUL, and at bytes that it cannot convert. The text before that may end within a line.
func NewReader(r io.Reader, name string) (io.Reader, error) {
	fallback, err := Encoding(name)
	if err != nil {
		return nil, err
	}
	return &reader{in: r, fallback: fallback}, nil
}

// Encoding returns the encoding that [NewReader] uses for name.
func Encoding(name string) (encoding.Encoding, error) {
	if name == "" {
		// The decoder of UTF-8 would replace invalid bytes, which callers must see to report them.
		return encoding.Nop, nil
	}
	known, err := htmlindex.Get(name)
	if err != nil {
		return nil, fmt.Errorf("unknown encoding %q: use a standard name, such as windows-1252", name)
	}
	return known, nil
}

// All converts b to UTF-8. It fails if the result is longer than most bytes.
func All(b []byte, most int) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(&reader{in: bytes.NewReader(b), fallback: encoding.Nop}, int64(most)+1))
	if err == nil && len(text) > most {
		err = fmt.Errorf("it is longer than the limit of %d bytes", most)
	}
	return text, err
}

// reader is the result of [NewReader].
type reader struct {
	in       io.Reader
	fallback encoding.Encoding // of text without a byte order mark
	text     io.Reader         // in UTF-8; nil before the first read
	lines    int               // line endings returned so far
	err      error             // sticky
}

// LineError is an error of a reader from [NewReader], with the line in which it occurred.
type LineError struct {
	Line int
	Err  error
}

// Error returns the message of e.Err, without the line.
func (e *LineError) Error() string { return e.Err.Error() }

func (e *LineError) Unwrap() error { return e.Err }

func (t *reader) Read(p []byte) (n int, err error) {
	if t.text == nil && t.err == nil {
		var text io.Reader
		text, t.err = t.begin()
		t.text = &lineEnds{in: bufio.NewReader(text)}
	}
	if t.err == nil {
		n, t.err = t.text.Read(p)
		if at := bytes.IndexByte(p[:n], 0); at >= 0 {
			n = at
			t.err = ErrNUL
		}
		t.lines += bytes.Count(p[:n], []byte("\n"))
	}

	if t.err != nil && t.err != io.EOF && !errors.As(t.err, new(*LineError)) {
		invalid, _ := errors.AsType[invalidBytesError](t.err)
		t.err = &LineError{Line: 1 + t.lines + invalid.linesAhead, Err: t.err}
	}
	return n, t.err
}

// readSize is the size of reads from the input. The decoder alone would make a system call for every 4 KiB.
const readSize = 64 << 10

// begin detects compression, and returns the text in UTF-8.
func (t *reader) begin() (io.Reader, error) {
	in := bufio.NewReaderSize(t.in, readSize)
	decoder := newDecoder(t.fallback)
	if peek(in, 2) != "\x1f\x8b" {
		return transform.NewReader(in, decoder), nil
	}

	content, err := gzip.NewReader(in)
	if err != nil {
		return nil, unzipError(err)
	}
	return transform.NewReader(unzipped{content}, decoder), nil
}

// unzipped is a gzip reader with clearer errors.
type unzipped struct{ *gzip.Reader }

func (u unzipped) Read(p []byte) (int, error) {
	n, err := u.Reader.Read(p)
	return n, unzipError(err)
}

func unzipError(err error) error {
	if errors.Is(err, gzip.ErrHeader) || errors.Is(err, gzip.ErrChecksum) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.As(err, new(flate.CorruptInputError)) {
		return fmt.Errorf("the gzip data is damaged or truncated: %w", err)
	}
	return err
}

func peek(in *bufio.Reader, n int) string {
	head, _ := in.Peek(n)
	return string(head)
}

// newDecoder returns a strict decoder for the encoding that a byte order mark names, or else for fallback.
func newDecoder(fallback encoding.Encoding) transform.Transformer {
	marked := []encoding.Encoding{
		encoding.Nop, // UTF-8
		unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM),
		unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM),
	}

	// The fallback needs its own check: FD FF is invalid in Big5, and would pass for U+FFFD in UTF-16.
	unmarked := strict{fallback.NewDecoder(), []encoding.Encoding{fallback}}
	return strict{unicode.BOMOverride(unmarked), marked}
}

// strict is a decoder that rejects invalid input instead of replacing it with U+FFFD, which could make two keys equal.
type strict struct {
	transform.Transformer
	encodings []encoding.Encoding // those that it may be decoding
}

// Transform implements [transform.Transformer].
func (s strict) Transform(dst, src []byte, atEOF bool) (written, read int, err error) {
	written, read, err = s.Transformer.Transform(dst, src, atEOF)

	valid, _, found := bytes.Cut(dst[:written], []byte("\ufffd"))
	if found && !s.encodesTo(dst[:written], src[:read]) {
		// Line endings have not been converted yet, so they may be lone carriage returns.
		lines := cmp.Or(bytes.Count(valid, []byte("\n")), bytes.Count(valid, []byte("\r")))
		return 0, 0, invalidBytesError{linesAhead: lines}
	}
	return written, read, err
}

// encodesTo reports whether encoding text again yields src, apart from a byte order mark. Each U+FFFD in text is then a
// character of the input. The decoders of x/text do not report whether they have replaced anything.
func (s strict) encodesTo(text, src []byte) bool {
	if bytes.Equal(text, src) { // spares UTF-8 the copies below
		return true
	}

	for _, e := range s.encodings {
		for _, mark := range []string{"", "\ufeff"} {
			encoded, err := e.NewEncoder().String(mark + string(text))
			if err == nil && encoded == string(src) {
				return true
			}
		}
	}
	return false
}

// invalidBytesError is the error of [strict]. The call of Transform that fails returns no text, not even the valid text
// before the invalid bytes. linesAhead counts the line endings in that text, so that the error names the right line.
type invalidBytesError struct{ linesAhead int }

func (invalidBytesError) Error() string {
	return "it has half a character, or bytes that are invalid in the given encoding: " +
		"check that it is complete, and save it as UTF-8"
}
