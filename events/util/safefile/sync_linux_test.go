package safefile_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"dht/events/util/safefile"
	"dht/nodes/nodetest/needs"
)

// TestNewEntriesAreSynced traces a child process, because only a power cut would show a missing sync.
func TestNewEntriesAreSynced(t *testing.T) {
	const variable = "SAFEFILE_TEST_DIR"
	if root := os.Getenv(variable); root != "" {
		dir := filepath.Join(root, "config", "dht")
		must(t, safefile.MkdirAll(dir), safefile.Symlink("target", filepath.Join(dir, "link")))
		return
	}

	needs.Programs(t, "strace")
	child := exec.Command("strace", "-f", "-y", "-e", "trace=fsync", os.Args[0], "-test.run=^"+t.Name()+"$")
	root := t.TempDir()
	child.Env = append(os.Environ(), variable+"="+root)
	trace, err := child.CombinedOutput()
	must(t, err)

	for _, dir := range []string{filepath.Base(root), "config", "config/dht"} {
		if !regexp.MustCompile(`fsync\(\d+<.*/` + dir + `>`).Match(trace) {
			t.Errorf("%s was not synced:\n%s", dir, trace)
		}
	}
}
