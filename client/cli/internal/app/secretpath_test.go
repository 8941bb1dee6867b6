package app

import (
	"os"
	"strings"
	"testing"
)

func TestMayBeSecret(t *testing.T) {
	t.Chdir(t.TempDir())
	existing := strings.Repeat("f", 64)
	if err := os.WriteFile(existing, nil, 0o600); err != nil {
		t.Fatal(err)
	}

	for value, want := range map[string]bool{
		"-----BEGIN PRIVATE KEY----- on one line": true,
		"two\nlines":                           true,
		"SU" + strings.Repeat("A", 56):         true,
		` "SU` + strings.Repeat("A", 56) + `"`: true,
		strings.Repeat("LS0t/LS1C", 20):        true,
		"":                                     false,
		"missing.key":                          false,
		"/run/secrets/" + strings.Repeat("f", 64): false,
		existing: false,
	} {
		if got := MayBeSecret(value); got != want {
			t.Errorf("MayBeSecret(%q) = %t, want %t", value, got, want)
		}
	}
}
