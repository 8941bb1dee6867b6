package needs

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// InstalledGo returns a go command of the first installation on PATH that can build this module by itself. Without
// one, it calls [Missing].
//
// It accepts an overlay of the standard library, which a toolchain that GOTOOLCHAIN has downloaded refuses.
func InstalledGo(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	command := func(path string, args ...string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), path, args...)
		cmd.Env = append(os.Environ(), "GOTOOLCHAIN=local", "GOROOT=")
		return cmd
	}

	// go test puts its own toolchain first, which may be a downloaded one.
	for _, dir := range filepath.SplitList(os.Getenv("PATH")) {
		path := filepath.Join(dir, "go")
		isDownloaded := strings.Contains(path, "toolchain@")
		if !isDownloaded && command(path, "list", "-m").Run() == nil {
			return command(path, args...)
		}
	}
	Missing(t, "not installed:", "the Go that go.mod names, or a newer one")
	return nil
}
