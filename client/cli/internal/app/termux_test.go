//go:build unix

package app

import (
	"slices"
	"testing"
)

func TestUserArgs(t *testing.T) {
	const (
		linker = "/apex/com.android.runtime/bin/linker64"
		dht    = "/data/data/com.termux/files/usr/bin/dht"
	)
	for _, tc := range []struct {
		executable string
		args, want []string
	}{
		{linker, []string{dht, "get", "k"}, []string{"get", "k"}},
		{linker, []string{dht}, nil},
		{linker, []string{"get", "k"}, []string{"get", "k"}}, // Termux's own Go has removed the path
		{dht, []string{dht, "get"}, []string{dht, "get"}},
	} {
		if got := userArgs(tc.executable, tc.args); !slices.Equal(got, tc.want) {
			t.Errorf("userArgs(%q, %q) = %q, want %q", tc.executable, tc.args, got, tc.want)
		}
	}
}
