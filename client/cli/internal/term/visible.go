package term

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// Keys, values and the reports of nodes are untrusted, and a terminal would execute control sequences in them.

// Legible returns printable text unchanged, and quotes anything else on one line.
func Legible(b []byte) string {
	if text := string(b); Visible(text) == text {
		return text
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
	for at := 0; at < len(text); {
		if n := ordinaryLen(text[:at], text[at:]); n > 0 {
			out.WriteString(text[at : at+n])
			at += n
			continue
		}

		r, n := utf8.DecodeRuneInString(text[at:])
		char := text[at : at+n]
		invalid := r == utf8.RuneError && n == 1
		control := hidden(r) && !strings.ContainsRune(kept, r)
		if invalid || control {
			char = strings.Trim(strconv.Quote(char), `"`)
		}
		out.WriteString(char)
		at += n
	}
	return out.String()
}

func hidden(r rune) bool { return !unicode.IsPrint(r) }

// regionalFlag matches a flag such as that of Scotland, which is spelled with invisible tags.
var regionalFlag = regexp.MustCompile(`^\x{1f3f4}[\x{e0061}-\x{e007a}]{5}\x{e007f}`)

// ordinaryLen returns how many bytes at the start of rest are part of normal writing, and so need no escape even if
// they are [hidden]. It returns 0 if the usual rule applies. before is the text that precedes rest, which matters for a
// joiner.
func ordinaryLen(before, rest string) int {
	r, n := utf8.DecodeRuneInString(rest)
	switch {
	case r == '\u3000': // the space of Japanese and Chinese
		return n
	case '\U0001f600' <= r && r <= '\U0001faff': // emoji, which may be newer than Go's tables
		return n
	case r == '\U0001f3f4':
		return len(regionalFlag.FindString(rest))
	case r == '\u200c', r == '\u200d': // the non-joiner and the joiner
		previous, _ := utf8.DecodeLastRuneInString(before)
		next, _ := utf8.DecodeRuneInString(rest[n:])
		if joins(previous) || (before != "" && joins(next)) {
			return n
		}
	}
	return 0
}

// joins reports whether a joiner can change the shape of r: a letter of Persian, a mark of an Indic script, or an
// emoji. Elsewhere it would only make different keys look alike.
func joins(r rune) bool {
	return r != utf8.RuneError && unicode.In(r, unicode.Arabic, unicode.Mn, unicode.So)
}

// WriteJSON writes v as a line of JSON that is safe for a terminal. It also escapes the control characters that the
// encoder leaves alone.
func WriteJSON(w io.Writer, v any) error {
	var line bytes.Buffer
	out := json.NewEncoder(&line)
	out.SetEscapeHTML(false)
	if err := out.Encode(v); err != nil {
		return err
	}
	return WriteEncodedJSON(w, bytes.TrimSuffix(line.Bytes(), []byte("\n")))
}

// WriteEncodedJSON is like [WriteJSON] for a value that is already encoded, on one line. It may append to text.
func WriteEncodedJSON(w io.Writer, text []byte) error {
	escape := hidden
	if t, ok := w.(*Terminal); runtime.GOOS == "windows" && !(ok && t.Live()) {
		escape = isForeign
	}

	isSpecial := func(c byte) bool { return c < ' ' || c > '~' }
	if slices.ContainsFunc(text, isSpecial) && bytes.ContainsFunc(text, escape) {
		text = escapedJSON(text, escape)
	}
	_, err := w.Write(append(text, '\n'))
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
