package servicecmd

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"testing"

	"dht/nodes/nodetest/needs"
)

// fakeSystemctl creates and deletes the link of a unit, as systemctl --user does.
const fakeSystemctl = `#!/bin/sh
wants=$HOME/.config/systemd/user/default.target.wants
case $2 in
enable) mkdir "$wants" && ln -s "../$3" "$wants/$3" ;;
disable) rm "$wants/$4" ;;
esac
`

// TestPlans_SyncWhatTheyChange traces a child process, because only a power cut would show a missing sync.
func TestPlans_SyncWhatTheyChange(t *testing.T) {
	const variable = "SERVICECMD_TEST_CHILD"
	if os.Getenv(variable) != "" {
		p := systemdUser(serviceIn(os.Getenv("HOME")))
		if err := runSteps(t.Context(), slices.Concat(p.install, p.uninstall)); err != nil {
			t.Fatal(err)
		}
		return
	}

	needs.Programs(t, "strace")
	home := t.TempDir()
	if err := (writeFile{home + "/bin/systemctl", fakeSystemctl, 0o700}).run(t.Context()); err != nil {
		t.Fatal(err)
	}
	child := exec.Command("strace", "-f", "-y", "-e", "trace=fsync,symlinkat,symlink,unlinkat,unlink",
		os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), variable+"=1", "HOME="+home, "PATH="+home+"/bin:"+os.Getenv("PATH"))
	trace, err := child.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, trace)
	}

	rest := trace
	for _, call := range []string{
		`symlink.*wants/dht-home-pi.service`,
		`fsync.*/default.target.wants>`,
		`fsync.*/systemd/user>`,
		`unlink.*wants/dht-home-pi.service`,
		`fsync.*/default.target.wants>`,
		`unlink.*user/dht-home-pi.service`,
		`fsync.*/systemd/user>`,
	} {
		at := regexp.MustCompile(call).FindIndex(rest)
		if at == nil {
			t.Fatalf("%s is missing, or out of order:\n%s", call, trace)
		}
		rest = rest[at[1]:]
	}
}

func TestSyncPaths_ReportsAFailure(t *testing.T) {
	missing := t.TempDir() + "/missing"
	if err := (syncPaths{missing}).run(t.Context()); err != nil {
		t.Errorf("a missing directory: %v", err)
	}
	if err := (syncPaths{missing, os.DevNull}).run(t.Context()); err == nil {
		t.Error("no error for a file that cannot be synced")
	}
}
