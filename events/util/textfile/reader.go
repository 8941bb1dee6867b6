// Package textfile reads text files as editors save them: with a byte order mark, in UTF-16, compressed with gzip, or
// with any system's line endings. The result is UTF-8 without a byte order mark.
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

	"golang.org/x/text/encoding/htmlindex"
	"golang.org/x/text/transform"
)

// NewReader returns a reader that converts r to UTF-8. It reads lazily, and never waits for more input than it needs.
// encoding is an HTML encoding name, such as "windows-1252". It applies to text that has no byte order mark and is not
// UTF-16. If encoding is empty, such text is not converted.
func NewReader(r io.Reader, encoding string) (io.Reader, error) {
	t := &reader{in: bufio.NewReader(r)}
	if encoding == "" {
		return t, nil
	}
	known, err := htmlindex.Get(encoding)
	if err != nil {
		return nil, fmt.Errorf("unknown encoding %q: use a standard name, such as windows-1252", encoding)
	}
	t.convert = func(in io.Reader) io.Reader { return transform.NewReader(in, strict{known.NewDecoder()}) }
	return t, nil
}

// All converts b to UTF-8. It fails if the result is longer than most bytes.
func All(b []byte, most int) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(&reader{in: bufio.NewReader(bytes.NewReader(b))}, int64(most)+1))
	if err == nil && len(text) > most {
		err = fmt.Errorf("it is longer than the limit of %d bytes", most)
	}
	return text, err
}

// reader detects the encoding on the first read.
type reader struct {
	in      *bufio.Reader
	convert func(io.Reader) io.Reader // decodes the caller's encoding; may be nil
	text    io.Reader                 // in UTF-8; nil before the first read
	lines   int                       // line endings returned so far
	err     error                     // sticky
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
		t.lines += bytes.Count(p[:n], []byte("\n"))
	}

	if t.err != nil && t.err != io.EOF && !errors.As(t.err, new(*LineError)) {
		invalid, _ := errors.AsType[invalidBytesError](t.err)
		t.err = &LineError{Line: 1 + t.lines + invalid.linesAhead, Err: t.err}
	}
	return n, t.err
}

// begin detects compression and the encoding, and returns the text in UTF-8. A byte order mark overrides the caller's
// encoding.
func (t *reader) begin() (text io.Reader, err error) {
	if begins(t.in, "\x1f\x8b") {
		content, err := gzip.NewReader(t.in)
		if err != nil {
			return nil, unzipError(err)
		}
		t.in = bufio.NewReader(unzipped{content})
	}

	switch head := peek(t.in, 2); {
	case begins(t.in, "\xef\xbb\xbf"):
		_, err = t.in.Discard(3)
	case head == "\xff\xfe", head == "\xfe\xff":
		_, err = t.in.Discard(2)
		return &utf16Reader{in: t.in, bigEndian: head == "\xfe\xff"}, err
	case len(head) == 2 && (head[0] == 0) != (head[1] == 0): // every other byte of ASCII in UTF-16
		return &utf16Reader{in: t.in, bigEndian: head[0] == 0}, nil
	case t.convert != nil:
		return t.convert(t.in), nil
	}
	return t.in, err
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

// begins reports whether in begins with bom. It waits for no byte after the first that differs.
func begins(in *bufio.Reader, bom string) bool {
	for n := 1; n <= len(bom); n++ {
		if peek(in, n) != bom[:n] {
			return false
		}
	}
	return true
}

func peek(in *bufio.Reader, n int) string {
	head, _ := in.Peek(n)
	return string(head)
}

// strict is a decoder that rejects invalid input instead of replacing it with U+FFFD.
type strict struct{ transform.Transformer }

// Transform implements [transform.Transformer].
func (s strict) Transform(dst, src []byte, atEOF bool) (written, read int, err error) {
	written, read, err = s.Transformer.Transform(dst, src, atEOF)
	if valid, _, found := bytes.Cut(dst[:written], []byte("\ufffd")); found {
		// Line endings have not been converted yet, so they may be lone carriage returns.
		lines := cmp.Or(bytes.Count(valid, []byte("\n")), bytes.Count(valid, []byte("\r")))
		return 0, 0, invalidBytesError{linesAhead: lines}
	}
	return written, read, err
}

// invalidBytesError is the error of [strict]. The call of Transform that fails returns no text, not even the valid text
// before the invalid bytes. linesAhead counts the line endings in that text, so that the error names the right line.
type invalidBytesError struct{ linesAhead int }

func (invalidBytesError) Error() string { return "it has bytes that are invalid in the given encoding" }
