// Package quote quotes text alike with every version of Go, so that an ID can be computed from the result.
package quote

import (
	"strconv"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/rangetable"
)

// Stable is [strconv.Quote] as of Go 1.26, which escapes the characters that Unicode 15 lacks. A newer Go knows more
// characters, and leaves them unescaped.
func Stable(text string) string {
	known := rangetable.Assigned("15.0.0")

	var quoted strings.Builder
	for _, r := range strconv.Quote(text) {
		if unicode.Is(known, r) {
			quoted.WriteRune(r)
		} else {
			quoted.WriteString(strings.Trim(strconv.QuoteRuneToASCII(r), "'"))
		}
	}
	return quoted.String()
}
