package cli_test

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"dht/nodes/nodetest/needs"
)

// TestDeploy_Backup runs the command of the backup unit as systemd would, and restores a key from its file.
func TestDeploy_Backup(t *testing.T) {
	needs.Programs(t, "systemd-analyze")
	t.Parallel()
	service := repository(t, "configs/deploy/dht-backup.service")
	timer := repository(t, "configs/deploy/dht-backup.timer")
	if out, err := exec.Command("systemd-analyze", "verify", service, timer).CombinedOutput(); err != nil || len(out) > 0 {
		t.Errorf("systemd-analyze verify: %v\n%s", err, out)
	}
	command := regexp.MustCompile(`(?m)^ExecStart=(.+)$`).FindStringSubmatch(contents(t, service))[1]

	r := newReader(t)
	r.start(transcript{"dht up", "Ready."})
	r.run("dht put greeting hello", "stored on android")
	r.run("STATE_DIRECTORY=. "+strings.NewReplacer("%%", "%", "$$", "$").Replace(command), "")
	r.run("dht -q delete greeting && dht -q load ???.jsonl.gz && dht get greeting", "hello")
}
