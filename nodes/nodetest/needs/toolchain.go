package needs

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// oldestGo is the version of Go that go.mod names.
const oldestGo = "go1.26"

// OldestGo returns a go command of the oldest supported version, whichever version runs the test. Without such an
// installation on PATH, it calls [Missing].
//
// It accepts an overlay of the standard library, which a toolchain that GOTOOLCHAIN has downloaded refuses.
func OldestGo(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	command := func(path string, args ...string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), path, args...)
		cmd.Env = append(os.Environ(), "GOTOOLCHAIN=local", "GOROOT=")
		return cmd
	}

	// go test puts its own toolchain first.
	for _, dir := range filepath.SplitList(os.Getenv("PATH")) {
		path := filepath.Join(dir, "go")
		version, err := command(path, "env", "GOVERSION").Output()
		if err == nil && strings.HasPrefix(string(version), oldestGo+".") {
			return command(path, args...)
		}
	}
	Missing(t, "not installed:", oldestGo)
	return nil
}
