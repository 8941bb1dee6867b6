package term

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"runtime"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// Keys, values and the reports of nodes are untrusted, and a terminal would execute control sequences in them.

// Legible returns printable text unchanged, and quotes anything else on one line.
func Legible(b []byte) string {
	if utf8.Valid(b) && bytes.IndexFunc(b, hidden) < 0 {
		return string(b)
	}
	return strconv.Quote(string(b))
}

// Visible returns text on one line, with invisible characters escaped.
func Visible(text string) string { return Escaped(text, "") }

// Escaped replaces the invisible characters that are not in kept with Go escapes such as \x1b and \n.
func Escaped(text, kept string) string {
	if utf8.ValidString(text) && strings.IndexFunc(text, hidden) < 0 {
		return text
	}
	var out strings.Builder
	for len(text) > 0 {
		r, n := utf8.DecodeRuneInString(text)
		char := text[:n]
		invalid := r == utf8.RuneError && n == 1
		control := hidden(r) && !strings.ContainsRune(kept, r)
		if invalid || control {
			char = strings.Trim(strconv.Quote(char), `"`)
		}
		out.WriteString(char)
		text = text[n:]
	}
	return out.String()
}

func hidden(r rune) bool { return !unicode.IsPrint(r) }

// WriteJSON writes v as a line of JSON that is safe for a terminal. It also escapes the control characters that the
// encoder leaves alone.
func WriteJSON(w io.Writer, v any) error {
	var line bytes.Buffer
	out := json.NewEncoder(&line)
	out.SetEscapeHTML(false)
	if err := out.Encode(v); err != nil {
		return err
	}
	text := bytes.TrimSuffix(line.Bytes(), []byte("\n"))
	escape := hidden
	if t, ok := w.(*Terminal); runtime.GOOS == "windows" && !(ok && t.Live()) {
		escape = isForeign
	}
	if bytes.IndexFunc(text, escape) < 0 {
		_, err := w.Write(line.Bytes())
		return err
	}
	_, err := w.Write(append(escapedJSON(text, escape), '\n'))
	return err
}

// isForeign reports whether PowerShell may garble r, because it decodes a program's output in a legacy code page.
func isForeign(r rune) bool { return r > unicode.MaxASCII || hidden(r) }

func escapedJSON(text []byte, escape func(rune) bool) []byte {
	var out []byte
	for _, r := range string(text) {
		switch {
		case !escape(r):
			out = utf8.AppendRune(out, r)
		case r > 0xffff:
			high, low := utf16.EncodeRune(r)
			out = fmt.Appendf(out, `\u%04x\u%04x`, high, low)
		default:
			out = fmt.Appendf(out, `\u%04x`, r)
		}
	}
	return out
}
