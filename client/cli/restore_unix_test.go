//go:build unix

package cli_test

import (
	"strings"
	"testing"
)

// A restore refuses a key that changes after the preview, and prints a command that overwrites it.
func TestRestore_KeyInUse(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterProcess(t)
	c.dht("put", "views", "1000")

	runPrinted := func(output string, wantExit int) string {
		t.Helper()
		start := max(strings.LastIndex(output, " restore "), strings.LastIndex(output, " undo "))
		if start < 0 {
			t.Fatalf("no restore or undo command in %q", output)
		}
		command, _, _ := strings.Cut(output[start:], "\n")

		s := c.startInTerminal("NO_COLOR=1", strings.Fields(command)...)
		s.expect("[y/N]")
		c.dht("incr", "views")
		s.typeKeys("y\n")
		s.wantExit(wantExit)
		return s.all
	}

	refusal := runPrinted(c.dht("delete", "--prefix", "view", "--yes"), 4)
	if got := c.dht("get", "views"); got != "1" {
		t.Errorf("after the refusal the counter is %s, want 1", got)
	}

	runPrinted(refusal, 0)
	if got := c.dht("get", "views"); got != "1000" {
		t.Errorf("after the command in %q the counter is %s, want 1000", refusal, got)
	}
}
