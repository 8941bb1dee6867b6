//go:build unix

package chaos_test

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"dht/events/util/shellword"
	"dht/nodes/nodetest/needs"
)

// TestManual_ShareConfiguration pastes that guide on a server and a laptop. It then turns the laptop off, runs the
// nightly backup as cron would, and restores from it.
func TestManual_ShareConfiguration(t *testing.T) {
	needs.Time(t)
	needs.Programs(t, "script")
	t.Parallel()
	_, machines := addMachines(t, "linux", "laptop")
	linux, laptop := machines["linux"], machines["laptop"]
	linux.start(t, "dht init home linux="+linux.Addr().String()).wait(true)
	linux.start(t, "dht node").await(readyPattern)
	invite := linux.start(t, "dht invite laptop --leaf")
	leaf := laptop.start(t, "dht join "+invite.token())
	invite.wait(true)

	undoPattern := regexp.MustCompile(`dht undo [0-9a-f]{10}`)
	var undo string // the command that the second load prints
	for _, block := range guideBlocks(t, "share-configuration.md", "console") {
		for _, step := range strings.Split("\n"+block, "\n$ ")[1:] {
			command, want, _ := strings.Cut(step, "\n")
			m := linux
			if strings.HasPrefix(command, "dht run") {
				m = laptop
			}
			got := m.paste(t, command)
			undo = cmp.Or(undoPattern.FindString(got), undo)
			if want = undoPattern.ReplaceAllString(want, undo); strings.TrimSpace(got) != strings.TrimSpace(want) {
				t.Errorf("%s prints\n%s\nthe guide shows\n%s", command, got, want)
			}
		}
	}

	watch := laptop.start(t, guideBlocks(t, "share-configuration.md", "sh")[1])
	awaitFile(t, filepath.Join(laptop.dir, "blog.conf"), "theme = dark\n")
	linux.paste(t, "echo 'theme = light' | dht put -q files/blog.conf")
	awaitFile(t, filepath.Join(laptop.dir, "blog.conf"), "theme = light\n")
	watch.stop()

	linux.paste(t, `mkdir -p go/bin && ln -s "$(command -v dht)" go/bin`)
	linux.paste(t, "echo 'echo done > report' > report.sh && chmod +x report.sh")
	linux.runCron(t, "share-configuration.md")
	awaitFile(t, filepath.Join(linux.dir, "report"), "done\n")

	// script provides a terminal, at which undo asks.
	linux.paste(t, `printf 'y\n' | TERM=xterm SHELL=/bin/sh script -qec '`+undo+`' /dev/null`)
	if got := linux.paste(t, "dht get blog/DEBUG"); got != "1" {
		t.Errorf("after %s, blog/DEBUG is %q, want 1", undo, got)
	}

	leaf.stop()
	linux.runCron(t, "backup.md")
	linux.paste(t, "dht delete --prefix blog/ --yes && dht load dht-*.jsonl.gz")
	if got := linux.paste(t, "dht get blog/PORT"); got != "8080" {
		t.Errorf("after the restore, blog/PORT is %q, want 8080", got)
	}
}

// guideBlocks returns a guide's fenced code blocks in the given language, of which there must be one.
func guideBlocks(t *testing.T, guide, language string) (list []string) {
	t.Helper()
	page, err := os.ReadFile("../../../docs/guides/" + guide)
	for _, block := range regexp.MustCompile("(?s)```"+language+"\n(.*?)\n```").FindAllSubmatch(page, -1) {
		list = append(list, string(block[1]))
	}
	if len(list) == 0 {
		t.Fatalf("%s has no %s block: %v", guide, language, err)
	}
	return list
}

// paste runs a line in a shell, and returns its output.
func (m machine) paste(t *testing.T, line string) string {
	t.Helper()
	return m.start(t, "sh -c "+shellword.Quote(line)).wait(true).output()
}

// runCron runs the last crontab line of a guide in cron's environment.
func (m machine) runCron(t *testing.T, guide string) {
	t.Helper()
	blocks := guideBlocks(t, guide, "crontab")
	command := strings.SplitN(blocks[len(blocks)-1], " ", 6)[5]
	if strings.Count(command, "%") != strings.Count(command, `\%`) {
		t.Fatalf("cron ends the command at an unescaped %%: %s", command)
	}
	command = strings.ReplaceAll(command, `\%`, "%")
	m.paste(t, `env -i HOME="$HOME" PATH=/usr/bin:/bin sh -c `+shellword.Quote(command))
}

func awaitFile(t *testing.T, path, want string) {
	t.Helper()
	needs.Until(t, path+" has "+want, func() bool {
		got, _ := os.ReadFile(path)
		return string(got) == want
	})
}
