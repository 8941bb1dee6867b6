package quote_test

import (
	"crypto/sha256"
	"fmt"
	"testing"
	"unicode"

	"dht/events/util/quote"
)

func TestStable(t *testing.T) {
	for text, want := range map[string]string{
		"":                 `""`,
		"it's \"é\"\n\xff": `"it's \"é\"\n\xff"`,
		"\U0001fae8":       "\"\U0001fae8\"",     // added in Unicode 15
		"\u1c89\U0001fae9": `"\u1c89\U0001fae9"`, // added in Unicode 16
	} {
		if got := quote.Stable(text); got != want {
			t.Errorf("Stable(%+q) = %s, want %s", text, got, want)
		}
	}
}

// A later Unicode could also change whether an old character is printable.
func TestStable_EveryCharacter(t *testing.T) {
	var all []rune
	for r := range unicode.MaxRune + 1 {
		all = append(all, r)
	}

	const want = "816110a5962bd630" // of strconv.Quote with Go 1.26
	if got := fmt.Sprintf("%.8x", sha256.Sum256([]byte(quote.Stable(string(all))))); got != want {
		t.Errorf("the checksum is %s, want %s", got, want)
	}
}
