package cli_test

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
	"testing"

	"dht/client/cli"
)

// TestHelp_ListsOnlyCommands walks the help texts as .ci/release does for the manual pages: an indented word below a
// heading is a subcommand. Any other list there makes the release recurse without end.
func TestHelp_ListsOnlyCommands(t *testing.T) {
	heading, entry := regexp.MustCompile(`^[A-Z].*:$`), regexp.MustCompile(`^  ([a-z]\S*)`)
	var walk func(path []string, parent string)
	walk = func(path []string, parent string) {
		var out bytes.Buffer
		cli.Run(t.Context(), append([]string{"help", "--all"}, path...), nil, &out, &out)
		if out.String() == parent {
			t.Errorf("the help lists dht %s as a command", strings.Join(path, " "))
			return
		}
		inCommands := false
		for line := range strings.SplitSeq(out.String(), "\n") {
			if heading.MatchString(line) {
				inCommands = !slices.Contains([]string{"Usage:", "Examples:", "Flags:", "Global Flags:"}, line)
			}
			if m := entry.FindStringSubmatch(line); inCommands && m != nil && m[1] != "help" && m[1] != "completion" {
				walk(append(slices.Clip(path), m[1]), out.String())
			}
		}
	}
	walk(nil, "")
}
