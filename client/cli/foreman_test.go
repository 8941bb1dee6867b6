//go:build unix

package cli_test

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"dht/nodes/nodetest/needs"
)

// TestForeman runs the repository's Procfile under Debian's foreman.
func TestForeman(t *testing.T) {
	t.Parallel()
	needs.Programs(t, "foreman")
	w := newWorkspace(t)
	if err := os.Symlink(repository(t, "Procfile"), filepath.Join(w.dir, "Procfile")); err != nil {
		t.Fatal(err)
	}
	port := needs.Ports(t, 1)
	var out bytes.Buffer
	cmd := exec.Command("foreman", "start", "--port", strconv.Itoa(port))
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = w.dir, w.env, &out, &out
	cmd.WaitDelay = 20 * time.Second
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Process.Kill() // in case the test fails early
	w.ready()
	w.dht("put", "greeting", "hello")
	if got := w.dht("get", "greeting"); got != "hello" {
		t.Errorf("get greeting: %q, want hello", got)
	}
	if conn, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", port)); err == nil {
		conn.Close()
		t.Error("a node listens on foreman's PORT")
	}
	if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err != nil {
		t.Errorf("foreman: %v", err)
	}
	if n := strings.Count(out.String(), "exited with code 0"); n != 3 || strings.Contains(out.String(), "SIGKILL") {
		t.Errorf("%d nodes exited cleanly, want 3: %s", n, &out)
	}
	checkAllExited(t, out.String())
}

// checkAllExited checks that every process that foreman started has exited.
func checkAllExited(t *testing.T, log string) {
	t.Helper()
	started := regexp.MustCompile(`started with pid (\d+)`).FindAllStringSubmatch(log, -1)
	if len(started) != 3 {
		t.Errorf("foreman started %d processes: %s", len(started), log)
	}
	for _, line := range started {
		pid, err := strconv.Atoi(line[1])
		if err != nil {
			t.Fatal(err)
		}
		if err := syscall.Kill(pid, 0); !errors.Is(err, syscall.ESRCH) {
			t.Errorf("process %d is still running: %v", pid, err)
		}
	}
}
