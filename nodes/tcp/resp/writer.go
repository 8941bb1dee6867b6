package resp

import (
	"bytes"
	"math"
	"strconv"
)

// Writer appends replies to a buffer. The zero Writer uses RESP2. It is not safe for concurrent use.
type Writer struct {
	Buf   []byte
	Proto int // 3 selects RESP3, and any other value RESP2
}

// Empty returns a Writer with the same protocol and a new buffer.
func (w *Writer) Empty() Writer { return Writer{Proto: w.Proto} }

// Simple writes a simple string such as OK, which must not contain CR or LF.
func (w *Writer) Simple(s string) { w.line('+', s) }

// Error writes an error, whose first word is a code such as ERR. Line breaks become spaces.
func (w *Writer) Error(text string) {
	start := len(w.Buf)
	w.Buf = append(append(w.Buf, '-'), text...)
	for i, c := range w.Buf[start:] {
		if c == '\r' || c == '\n' {
			w.Buf[start+i] = ' '
		}
	}
	w.Buf = append(w.Buf, '\r', '\n')
}

// Int writes an integer.
func (w *Writer) Int(n int64) { w.number(':', n) }

// Bulk writes a bulk string.
func (w *Writer) Bulk(b []byte) {
	w.number('$', int64(len(b)))
	w.Buf = append(append(w.Buf, b...), '\r', '\n')
}

// BulkHead writes the header of a bulk string. The caller appends n bytes and CRLF.
func (w *Writer) BulkHead(n int) { w.number('$', int64(n)) }

// Text is like Bulk for a string.
func (w *Writer) Text(s string) {
	w.number('$', int64(len(s)))
	w.Buf = append(append(w.Buf, s...), '\r', '\n')
}

// Null writes a null value.
func (w *Writer) Null() {
	if w.Proto == 3 {
		w.Buf = append(w.Buf, "_\r\n"...)
		return
	}
	w.Buf = append(w.Buf, "$-1\r\n"...)
}

// NullArray writes a null array.
func (w *Writer) NullArray() {
	if w.Proto == 3 {
		w.Null()
		return
	}
	w.Buf = append(w.Buf, "*-1\r\n"...)
}

// Array begins an array of n replies.
func (w *Writer) Array(n int) { w.number('*', int64(n)) }

// Push begins a message of n replies that answers no command: with RESP2 an array.
func (w *Writer) Push(n int) {
	if w.Proto == 3 {
		w.number('>', int64(n))
		return
	}
	w.number('*', int64(n))
}

// Map begins a map of n pairs: with RESP2 an array of twice as many replies.
func (w *Writer) Map(n int) {
	if w.Proto == 3 {
		w.number('%', int64(n))
		return
	}
	w.number('*', 2*int64(n))
}

// Set begins a set of n replies: with RESP2 an array.
func (w *Writer) Set(n int) {
	if w.Proto == 3 {
		w.number('~', int64(n))
		return
	}
	w.number('*', int64(n))
}

// Double writes a floating-point number, which is a bulk string in RESP2.
func (w *Writer) Double(f float64) {
	if w.Proto != 3 {
		w.Text(FormatDouble(f))
		return
	}
	w.Buf = append(w.Buf, ","+FormatDouble(f)+"\r\n"...)
}

// FormatDouble formats f with 17 significant digits, as Redis 7.0 does.
func FormatDouble(f float64) string {
	var word string
	switch {
	case math.IsInf(f, 0):
		word = "inf"
	case math.IsNaN(f):
		word = "nan"
	default:
		return strconv.FormatFloat(f, 'g', 17, 64)
	}
	if math.Signbit(f) {
		return "-" + word
	}
	return word
}

// Verbatim writes preformatted text, which is a bulk string in RESP2.
func (w *Writer) Verbatim(s string) {
	if w.Proto != 3 {
		w.Text(s)
		return
	}
	w.number('=', int64(len(s)+4))
	w.Buf = append(append(append(w.Buf, "txt:"...), s...), '\r', '\n')
}

// Bulks appends an array of bulk strings.
func (w *Writer) Bulks(items [][]byte) {
	w.Array(len(items))
	for _, item := range items {
		w.Bulk(item)
	}
}

// Command appends a command of the given arguments.
func (w *Writer) Command(args ...[]byte) { w.Bulks(args) }

func (w *Writer) line(kind byte, s string) {
	w.Buf = append(append(append(w.Buf, kind), s...), '\r', '\n')
}

func (w *Writer) number(kind byte, n int64) {
	w.Buf = append(strconv.AppendInt(append(w.Buf, kind), n, 10), '\r', '\n')
}

// Is reports whether word equals name, ignoring case.
func Is(word []byte, name string) bool {
	return len(word) == len(name) && bytes.EqualFold(word, []byte(name))
}
