//go:build unix

package chaos_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"dht/nodes/nodetest/needs"
)

// TestMixedToolchains runs a cluster whose nodes were built with the Go that DHT_OLDEST_GO names and with the
// installed one. A node of each build loses its disk. Then each node restarts as the other build, and so opens its
// files.
func TestMixedToolchains(t *testing.T) {
	t.Parallel()
	needs.Time(t)
	needs.FullTier(t)
	programs := buildWithBothToolchains(t)

	c := newClusterOf(t, programs[0], 3)
	for i := 1; i < nodes; i += 2 {
		c.stop(i, syscall.SIGTERM)
		c.program = programs[1]
		c.startAll(i, i+1)
	}

	l := newLoad(t)
	l.coldKeys = 100
	l.run(c.endpoints(), c.awaitRecovery, func() (faults []fault) {
		for i, program := range programs {
			c.program = program
			faults = append(faults, c.replaceDisk(i, l.begun))
		}
		for i := range nodes {
			c.program = programs[(i+1)%2]
			faults = append(faults, c.restartGently(i, l.begun))
		}
		return faults
	})

	// The commands of each build use the direct path to a node of each build.
	for i, program := range programs {
		for node := range programs {
			put := exec.CommandContext(t.Context(), program, "--tcp", c.addr(tcp, node, node),
				"--timeout", needs.Patience.String(), "put", fmt.Sprint("direct-", i), "value")
			if out, err := put.CombinedOutput(); err != nil {
				t.Errorf("%s: %v: %s", put, err, out)
			}
		}
	}
}

// buildWithBothToolchains builds the program with the oldest Go, and with the installed one.
func buildWithBothToolchains(t *testing.T) (programs [2]string) {
	t.Helper()
	toolchain := os.Getenv("DHT_OLDEST_GO")
	if toolchain == "" {
		needs.Missing(t, "DHT_OLDEST_GO names no toolchain; .ci/run sets it")
	}

	dir := t.TempDir()
	programs = [2]string{filepath.Join(dir, "oldest"), filepath.Join(dir, "installed")}
	oldest := exec.CommandContext(t.Context(), "go", "build", "-o", programs[0], "dht")
	oldest.Env = append(os.Environ(), "GOTOOLCHAIN="+toolchain, "GOROOT=")
	installed := needs.InstalledGo(t, "build", "-o", programs[1], "dht")
	for _, build := range []*exec.Cmd{oldest, installed} {
		if out, err := build.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", build, err, out)
		}
	}
	return programs
}
