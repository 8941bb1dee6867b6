package cli_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"dht/nodes/nodetest/needs"
)

// TestManual_Cron checks that the crontab line of the guide runs a short job once a day, whether the machines start
// together or one after another.
func TestManual_Cron(t *testing.T) {
	needs.Programs(t, "date", "uname")
	t.Parallel()
	r := newReader(t)
	r.start(transcript{"dht up", "Ready."})
	r.useCronEnvironment()
	line := cronCommand(t, blocks(t, repository(t, "docs/guides/share-configuration.md"), "crontab")[1])
	job := "#!/bin/sh\necho run >> runs\n"
	if err := os.WriteFile(filepath.Join(r.dir, "report.sh"), []byte(job), 0o700); err != nil {
		t.Fatal(err)
	}

	for day, zone := range zonesAtNoon() {
		machine := func() {
			// Cron mails all output, so a machine that skips the job must print nothing.
			if out, err := r.command("export TZ=" + zone + "; " + line).CombinedOutput(); len(out) > 0 {
				t.Errorf("%s: %v\n%s", line, err, out)
			}
		}

		var together sync.WaitGroup
		for range 3 {
			together.Go(machine)
		}
		together.Wait()
		machine() // starts after the job has finished

		if runs := strings.Count(contents(t, filepath.Join(r.dir, "runs")), "\n"); runs != day+1 {
			t.Fatalf("the job has run %d times by day %d", runs, day+1)
		}
	}
}

// cronCommand returns the command that cron passes to the shell for a crontab line.
func cronCommand(t *testing.T, line string) string {
	t.Helper()
	if strings.Count(line, "%") != strings.Count(line, `\%`) {
		t.Fatalf("cron ends the command at an unescaped %%: %s", line)
	}
	command := strings.SplitN(line, " ", 6)[5]
	return strings.ReplaceAll(command, `\%`, "%")
}

// useCronEnvironment gives later commands only cron's variables. dht is where go install puts it, and the cluster
// file is the default one.
func (r *reader) useCronEnvironment() {
	r.t.Helper()
	const install = `mkdir -p go .config/dht && ln -s ../bin go/bin && cp "$DHT_CONFIG" .config/dht/cluster.toml`
	if out, err := r.command(install).CombinedOutput(); err != nil {
		r.t.Fatalf("%v\n%s", err, out)
	}
	r.env = []string{"HOME=" + r.dir, "PATH=/usr/bin:/bin"}
}

// zonesAtNoon returns two values of TZ in which it is now about noon, on different dates. Neither date changes while
// a test runs.
func zonesAtNoon() []string {
	hoursWest := (time.Now().UTC().Hour() + 12) % 24
	return []string{fmt.Sprintf("WEST%d", hoursWest), fmt.Sprintf("EAST%d", hoursWest-24)}
}
