package segment_test

import (
	"testing"

	"dht/nodes/store/segment"
)

// A key is named only if the damage is within its line.
func TestSeemingKey(t *testing.T) {
	for line, want := range map[string]string{
		`{"key":"k","value":"vx"}` + "\n":                   "k",
		`{"key":"k","value":"v` + "\x00\"}\n":               "k",
		`{"key":"k","value":"é` + "\xff\"}\n":               "k",
		`{"key":"k","value":"v` + "\x00\x00\x00w\"}\n":      "",
		`{"key":"k","value":"v` + "\xff\xff\xffw\"}\n":      "",
		`{"key":"k","value":"v"}x{"key":"l","value":"w"}\n`: "",
	} {
		if got := segment.SeemingKey([]byte(line)); string(got) != want {
			t.Errorf("%q: got %q, want %q", line, got, want)
		}
	}
}
