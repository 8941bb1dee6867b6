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

// CheckUTF8 returns an error for what is not UTF-8, with the number of the first such line. It shows a word of that as
// it reads in windows-1252, where it can be that, for people to see whether it is.
func CheckUTF8(text []byte) (line int, err error) {
	if utf8.Valid(text) {
		return 0, nil
	}
	line = 1 + bytes.Count(text[:firstWrong(text)], []byte("\n"))
	if word := onWindows(text); word != "" {
		return line, fmt.Errorf("it is not UTF-8, but perhaps windows-1252, in which it reads %q", word)
	}
	return line, errors.New("it is not UTF-8")
}

// onWindows is the first word that is not UTF-8 as it reads in windows-1252, empty where it cannot be that.
func onWindows(text []byte) string {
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
	return string(read)
}

// wordAround is how much is shown on each side of what is wrong.
const wordAround = 20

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

// Meant names a character that stands where a plain one is wanted, and the plain one: text editors, web pages and
// keyboards for other scripts write “ for ", and a no-break space for a space. It is "" for all others.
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
	case r > unicode.MaxASCII && unicode.IsSpace(r) || r == '\u3000':
		return fmt.Sprintf("found the space U+%04X, expected a plain one", r)
	case unicode.Is(unicode.Cf, r):
		return fmt.Sprintf("found the invisible character U+%04X: delete it", r)
	case '！' <= r && r <= '～': // those of East Asian keyboards, in the order of ASCII
		return fmt.Sprintf("found %c, expected %c", r, r-'！'+'!')
	}
	return ""
}

// FirstMeant is [Meant] of the first letter of a text that has one.
func FirstMeant(text string) string {
	for _, r := range text {
		if meant := Meant(r); meant != "" {
			return meant
		}
	}
	return ""
}
