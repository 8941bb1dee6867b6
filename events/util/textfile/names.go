package textfile

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
)

// CheckUTF8 returns an error and the number of the first invalid line if text is not UTF-8. If the text could be
// windows-1252, the error shows one character in that encoding, so that the user can confirm it. It shows no more,
// because the word may be a password.
func CheckUTF8(text []byte) (line int, err error) {
	if utf8.Valid(text) {
		return 0, nil
	}
	line = 1 + bytes.Count(text[:firstWrong(text)], []byte("\n"))
	if character := onWindows(text); character != "" {
		return line, fmt.Errorf("it is not UTF-8, but perhaps windows-1252, in which it has %q", character)
	}
	return line, errors.New("it is not UTF-8")
}

// onWindows decodes the first invalid byte as windows-1252. It returns "" if the word around it has control or
// undefined characters, which make that encoding implausible.
func onWindows(text []byte) string {
	// Find the word around the first invalid byte.
	at := firstWrong(text)
	isEnd := func(r rune) bool { return r < utf8.RuneSelf && !unicode.IsLetter(r) && !unicode.IsDigit(r) }
	from := max(bytes.LastIndexFunc(text[:at], isEnd)+1, at-wordAround)
	word := text[from:min(len(text), at+wordAround)]
	if end := bytes.IndexFunc(word[at-from:], isEnd); end >= 0 {
		word = word[:at-from+end]
	}

	read, err := charmap.Windows1252.NewDecoder().Bytes(word)
	if err != nil || bytes.ContainsFunc(read, unicode.IsControl) || bytes.ContainsRune(read, utf8.RuneError) {
		return ""
	}
	return string(charmap.Windows1252.DecodeByte(text[at]))
}

// wordAround is the most bytes that are examined on each side of an invalid byte.
const wordAround = 20

// firstWrong returns the index of the first byte that is not valid UTF-8, or len(text).
func firstWrong(text []byte) int {
	for at := 0; at < len(text); {
		r, n := utf8.DecodeRune(text[at:])
		if r == utf8.RuneError && n == 1 {
			return at
		}
		at += n
	}
	return len(text)
}

// Meant returns a message if r is a look-alike of an ASCII character, such as a curly quote or a no-break space, and
// otherwise "".
func Meant(r rune) string {
	for _, l := range [...]struct{ alike, meant string }{
		{`“”„‟«»″〝〞`, `"`},
		{`‘’‚‛‹›′`, `'`},
		{"‐‑‒–—−", "-"},
	} {
		if strings.ContainsRune(l.alike, r) {
			return fmt.Sprintf("found %c, expected %s", r, l.meant)
		}
	}

	switch {
	case r == '\u00a0' || r == '\u202f':
		return "found a no-break space, expected a plain one"
	case r > unicode.MaxASCII && unicode.IsSpace(r), r == '\u3000':
		return fmt.Sprintf("found the space U+%04X, expected a plain one", r)
	case unicode.Is(unicode.Cf, r):
		return fmt.Sprintf("found the invisible character U+%04X: delete it", r)
	case '！' <= r && r <= '～': // fullwidth forms, in ASCII order
		return fmt.Sprintf("found %c, expected %c", r, r-'！'+'!')
	}
	return ""
}

// FirstMeant returns the first non-empty result of [Meant] for the runes of text.
func FirstMeant(text string) string {
	for _, r := range text {
		if meant := Meant(r); meant != "" {
			return meant
		}
	}
	return ""
}
