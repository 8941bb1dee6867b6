package monitorcmd

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestBrowserWords(t *testing.T) {
	withSpace := filepath.Join(t.TempDir(), "my browser.exe")
	if err := os.WriteFile(withSpace, nil, 0o700); err != nil {
		t.Fatal(err)
	}

	for value, want := range map[string][]string{
		"":                        nil,
		"firefox --new-window %s": {"firefox", "--new-window"},
		withSpace:                 {withSpace},
	} {
		if got := browserWords(value); !slices.Equal(got, want) {
			t.Errorf("%q: got %q, want %q", value, got, want)
		}
	}
}
