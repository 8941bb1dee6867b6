// Package shellword quotes the words of commands that are printed for a user to paste into a POSIX shell.
package shellword

import (
	"path/filepath"
	"strings"
	"unicode"
)

// Quote returns text as one word, in quotes only if it needs them.
func Quote(text string) string {
	if IsPlain(text) {
		return text
	}
	return InQuotes(text)
}

// Path is like [Quote], but the backslashes of a Windows path do not make it add quotes. cmd.exe does not understand
// single quotes.
func Path(path string) string {
	if IsPlain(filepath.ToSlash(path)) {
		return path
	}
	return InQuotes(path)
}

// Join returns the command line of some words.
func Join(words ...string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		quoted[i] = Quote(word)
	}
	return strings.Join(quoted, " ")
}

// InQuotes returns text in single quotes, whether it needs them or not.
func InQuotes(text string) string {
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// IsPlain reports whether a shell reads text as one word, and expands nothing in it.
func IsPlain(text string) bool {
	if text == "" || text[0] == '~' || text[0] == '=' { // zsh expands =NAME to the path of a program
		return false
	}
	return !strings.ContainsFunc(text, isSpecial)
}

func isSpecial(r rune) bool {
	return !unicode.IsLetter(r) && !unicode.IsNumber(r) && !strings.ContainsRune("_./:=@%,+~^-", r)
}
