package cli_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestUp_FirstProcess runs dht up as the first process of a container. It must reap orphans, and exit when its
// processes do.
func TestUp_FirstProcess(t *testing.T) {
	needPIDNamespace(t)
	w := newWorkspace(t)
	const orphans = `#!/bin/sh
for i in 1 2 3 4 5; do (sh -c true & sh -c true &); done
while grep -q "^State:.Z" /proc/[0-9]*/status 2> /dev/null; do sleep 0.05; done
echo none is left
exit 7
`
	for name, text := range map[string]string{"orphans": orphans, "Procfile": "one: timeout 20 sh ./orphans\n"} {
		if err := os.WriteFile(filepath.Join(w.dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.Command("unshare", "-Urpf", "--mount-proc", filepath.Join(w.dir, "dht"), "up", "-f", "Procfile")
	cmd.Dir, cmd.Env = w.dir, w.env
	out, _ := cmd.CombinedOutput()
	if !strings.Contains(string(out), "none is left") || !strings.Contains(string(out), "dht: one: exit status 7") ||
		cmd.ProcessState.ExitCode() != 1 {
		t.Errorf("exit status %d, %s; want 1, with all orphans reaped", cmd.ProcessState.ExitCode(), out)
	}
}

func needPIDNamespace(t *testing.T) {
	t.Helper()
	if out, err := exec.Command("unshare", "-Urpf", "--mount-proc", "true").CombinedOutput(); err != nil {
		t.Skipf("cannot create a PID namespace: %v, %s", err, out)
	}
}

// In a container the session's leader may be invisible, which makes the session's ID 0.
func TestLock_SparesDaemonsInContainer(t *testing.T) {
	needPIDNamespace(t)
	c := newLockCluster(t)
	cmd := exec.Command("unshare", "-Urpf", "--mount-proc", filepath.Join(c.dir, "dht"), "lock", "k", "--", "sh", "-c",
		`setsid sh -c 'touch daemon; sleep 600' > /dev/null 2>&1 & until test -e daemon; do sleep 0.05; done`)
	cmd.Dir, cmd.Env = c.dir, c.env
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "in another session") {
		t.Errorf("the daemon was not spared: %v: %q", err, out)
	}
}
