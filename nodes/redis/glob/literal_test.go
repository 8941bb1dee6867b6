package glob

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

func TestLiteral(t *testing.T) {
	for pattern, want := range map[string]string{
		"*":             "",
		"prefix*":       "",
		"*x*":           "x",
		"user:*:name?a": ":name",
		`*[abcde]f`:     "f",
		`*[a\]bcd]f`:    "f",
		`*a[bcd`:        "a",
		`*a\*b*c`:       "a*b",
		`*a\`:           `a\`,
	} {
		if got := Literal([]byte(pattern)); string(got) != want {
			t.Errorf("%s: got %q, want %q", pattern, got, want)
		}
	}
}

func TestLiteral_IsInEveryMatch(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	draw := func(letters string) []byte {
		text := make([]byte, random.IntN(7))
		for i := range text {
			text[i] = letters[random.IntN(len(letters))]
		}
		return text
	}

	for range 200_000 {
		pattern, key := draw(`ab**?[]^-\`), draw(`aabb*]\`)
		if Match(pattern, key) && !bytes.Contains(key, Literal(pattern)) {
			t.Fatalf("%s matches %s, which lacks %q", pattern, key, Literal(pattern))
		}
	}
}
