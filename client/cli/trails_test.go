package cli_test

import (
	"path"
	"regexp"
	"testing"
)

// TestManual_Trails checks that the README of each code folder leads into the source, and that each function which it
// names is declared in the file that it links to.
func TestManual_Trails(t *testing.T) {
	link := regexp.MustCompile("\\[`(?:(\\w+)\\.)?(\\w+)`\\]\\(([^)]+\\.go)\\)")
	for _, folder := range []string{"broker", "client", "configs", "events", "nodes"} {
		steps := link.FindAllStringSubmatch(contents(t, repository(t, folder+"/README.md")), -1)
		if len(steps) < 3 {
			t.Errorf("%s/README.md links to %d functions, want at least 3", folder, len(steps))
		}

		for _, step := range steps {
			receiver, name, file := step[1], step[2], path.Join(folder, step[3])
			if receiver != "" {
				receiver = `\(\w+ \*?` + receiver + `\) `
			}
			declaration := regexp.MustCompile(`(?m)^func ` + receiver + name + `\(`)
			if !declaration.MatchString(contents(t, repository(t, file))) {
				t.Errorf("%s/README.md: %s is not declared there", folder, step[0])
			}
		}
	}
}
