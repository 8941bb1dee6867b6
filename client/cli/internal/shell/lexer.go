package shell

import (
	"strings"
	"unicode"
)

// Word is one word of a line, without its quotes.
type Word struct {
	Text string
	From int // where it begins in the line, in bytes
}

// Split splits a line into words as a POSIX shell does: at blanks, but not within '…' or "…" or after a backslash.
//
// open is the word to complete. It is the last word if a further character would extend that word, and otherwise an
// empty word at the end of the line. closed is false if the line ends within quotes or after a backslash.
func Split(line string) (words []Word, open Word, closed bool) {
	var text strings.Builder
	within := false
	escaped := false
	quote := rune(0)

	for i, r := range line {
		blank := quote == 0 && !escaped && unicode.IsSpace(r)
		if !blank && !within {
			within = true
			open = Word{From: i}
		}

		switch {
		case escaped:
			// Within double quotes, a backslash escapes only a quote or a backslash.
			if quote == '"' && r != '"' && r != '\\' {
				text.WriteByte('\\')
			}
			text.WriteRune(r)
			escaped = false
		case r == '\\' && quote != '\'':
			escaped = true
		case r == quote:
			quote = 0
		case quote == 0 && (r == '\'' || r == '"'):
			quote = r
		case !blank:
			text.WriteRune(r)
		case within:
			words = append(words, Word{text.String(), open.From})
			text.Reset()
			within = false
		}
	}

	if !within {
		return words, Word{From: len(line)}, true
	}
	open.Text = text.String()
	return append(words, open), open, quote == 0 && !escaped
}
