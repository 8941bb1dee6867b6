package cli

import (
	"strings"
	"testing"
	"unicode/utf8"
)

func TestShell_HelpIsAligned(t *testing.T) {
	var out strings.Builder
	if status := Run(t.Context(), []string{"shell"}, strings.NewReader("help\n"), &out, &out); status != 0 {
		t.Fatalf("exit status %d: %s, want status 0", status, &out)
	}
	columns := map[int]bool{}
	for line := range strings.SplitSeq(strings.TrimRight(out.String(), "\n"), "\n") {
		columns[utf8.RuneCountInString(line[:strings.LastIndex(line, "  ")])] = true
		if utf8.RuneCountInString(line) > 80 {
			t.Errorf("wider than 80 columns: %q", line)
		}
	}
	if len(columns) != 1 {
		t.Errorf("the descriptions begin in different columns:\n%s", &out)
	}
}
