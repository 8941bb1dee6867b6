//go:build unix

package accidents_test

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// trouble is something that has happened to the node mac.
type trouble struct {
	name   string
	happen func(*trio)
	remedy func(c *trio, advice string) // follows what dht doctor has printed
}

var troubles = []trouble{
	{"healthy", func(*trio) {}, nil},
	{"off", (*trio).turnOff, (*trio).turnOn},
	{"read-only before its start", (*trio).makeReadOnly, (*trio).makeWritable},
	{"read-only while idle", (*trio).abortDisk, (*trio).repairDisk},
	{"deleted", (*trio).deleteDirectory, (*trio).replaceDirectory},
	{"damaged before its start", (*trio).damageWhileStopped, (*trio).repair},
	{"damaged after its start", (*trio).damageWhileRunning, (*trio).repair},
}

// changes are the ways in which the owner changes the map. Each returns the output of its command.
var changes = map[string]func(*trio) string{
	"keys move to it":   func(c *trio) string { return c.change("apply", "--rule", "linux=nothing") },
	"keys move from it": func(c *trio) string { return c.change("apply", "--rule", "mac=nothing") },
	"a file and a rule": (*trio).applyFileAndRule,
	"drain it":          func(c *trio) string { return c.change("drain", "mac", "--keep-access") },
	"drain another":     func(c *trio) string { return c.change("drain", "linux", "--keep-access") },
	"invite":            func(c *trio) string { return c.invite("otherwise") },
	"invite a claimant": func(c *trio) string { return c.invite("sha1 % 2 == 0") },
}

// TestOneCopy_NothingGetsWorse lets one of three nodes have a trouble. The owner then changes the cluster, or follows
// the advice of dht doctor. It demands:
//
//   - A key that could be read before can be read afterwards with the same value, through every node. Only a key of
//     the troubled node is excused, if the command has warned. With all nodes healthy, no command warns or refuses.
//   - The advice changes no key of a healthy node, and ends with no key older than last night's backup.
//   - A dump has every key that a get returns, and dht status calls all keys available only if they are.
//   - The healthy nodes start again.
func TestOneCopy_NothingGetsWorse(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}

	for _, trouble := range troubles {
		for name, change := range changes {
			t.Run(trouble.name+"/"+name, func(t *testing.T) {
				t.Parallel()
				checkChange(newTrio(t), trouble, change)
			})
		}
		if trouble.remedy != nil {
			t.Run(trouble.name+"/advice", func(t *testing.T) {
				t.Parallel()
				checkAdvice(newTrio(t), trouble)
			})
		}
	}
}

// A node that cannot write blocks new maps, and nothing else.
func TestOneCopy_WhatNeedsNoNewMap(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newTrio(t)
	c.deleteDirectory()

	c.advised(c.dht("invite", "pi", "--dry-run").succeed(), `(?s)mac cannot store .*pi cannot be invited yet`)
	c.advised(c.dht("drain", "linux", "--dry-run").succeed(), `mac cannot store a new cluster map`)

	live := c.dht("rules", "--live", "--quiet").succeed()
	file := c.path("home/new.toml")
	check(t, os.WriteFile(file, []byte(`history_size = "20MB"`+"\n"+live), 0o600))
	c.advised(c.dht("apply", file, "--yes").succeed(), `history_size`)

	c.stop("android")
	needs.Until(t, "android counts as down", func() bool { return strings.Contains(c.status(), "android is down") })
	for _, invitee := range []string{"--user=ada", "android"} {
		if token, output := awaitToken(c.dht("invite", invitee, "--yes")); token == "" {
			t.Errorf("dht invite %s prints no token:\n%s", invitee, output)
		}
	}
}

func checkChange(c *trio, trouble trouble, change func(*trio) string) {
	trouble.happen(c)
	before := c.read("android")
	output := change(c)
	c.t.Logf("the command has printed:\n%s", output)

	hasWarned := regexp.MustCompile(`(?i)warning: .* (become|are) unavailable`).MatchString(output)
	if isHealthy := trouble.remedy == nil; isHealthy && (hasWarned || !strings.Contains(output, "where it belongs")) {
		c.t.Fatal("the change does not simply succeed, although all nodes are healthy")
	}
	if hasWarned {
		maps.DeleteFunc(before, func(_ string, r client.Result) bool { return r.Node == "mac" })
	}

	c.checkReadable(before)
	c.checkDump()
	c.checkStatus()
	c.restartHealthy(before)
}

func checkAdvice(c *trio, trouble trouble) {
	healthy := c.read("android")
	trouble.happen(c)
	before := c.read("android")
	c.checkDump()
	c.checkStatus()

	trouble.remedy(c, c.doctor())
	c.awaitHealthy()

	after := c.read("android")
	for key, old := range healthy {
		_, wasReadable := before[key]
		switch now := after[key]; {
		case old.Node != "mac" && now.Version != old.Version:
			c.t.Fatalf("%s of the healthy node %s has been written", key, old.Node)
		case bytes.Equal(now.Value, old.Value):
		case wasReadable || !bytes.Equal(now.Value, valueOf(key, lastNight)):
			c.t.Fatalf("%s has the value %.20q, want %.20q", key, now.Value, old.Value)
		}
	}
	if _, isBack := after[deletedKey]; isBack {
		c.t.Errorf("%s is back after its delete", deletedKey)
	}
	c.restartHealthy(after)
}

// change runs a command that changes the map. If it waits for mac, it is interrupted.
func (c *trio) change(args ...string) string {
	return c.interruptIfStalled(c.dht(append(args, "--yes", "--now")...))
}

func (c *trio) interruptIfStalled(p *process) string {
	needs.Until(c.t, "the command ends, or waits for mac", func() bool {
		return p.hasExited() || strings.Contains(p.output(), "waiting for mac, ")
	})
	p.signal(syscall.SIGINT)
	p.wait()
	return p.output()
}

// applyFileAndRule applies an edited copy of the cluster file, and then a rule with which the original is not valid.
func (c *trio) applyFileAndRule() string {
	live := c.dht("rules", "--live", "--quiet").succeed()
	file := c.path("home/new.toml")
	check(c.t, os.WriteFile(file, []byte(strings.Replace(live, "md5 % 2 == 0", "otherwise", 1)), 0o600))
	return c.change("apply", file) + c.change("apply", "--rule", "android=nothing")
}

// invite adds the node pi by token. Only what the command prints before the token counts as a warning.
func (c *trio) invite(rule string) string {
	port := needs.Ports(c.t, len(defaultPorts))
	invite := startProcess(c.t, c.home, port, "invite", "pi", "--rule", rule, "--yes")
	token, output := awaitToken(invite)
	if token == "" {
		return output
	}

	c.newcomer = startProcess(c.t, c.t.TempDir(), port, "join", strings.TrimSpace(token))
	first, rest, _ := strings.Cut(c.interruptIfStalled(invite), token)
	return first + strings.ReplaceAll(rest, "unavailable", "[too late]")
}

// awaitToken returns the token that dht invite prints, or "" if the command ends without one.
func awaitToken(invite *process) (token, output string) {
	needs.Until(invite.t, "dht invite prints a token or ends", func() bool {
		return invite.hasExited() || tokenPattern.MatchString(invite.output())
	})
	return tokenPattern.FindString(invite.output()), invite.output()
}

// doctor returns the output of dht doctor on one line.
func (c *trio) doctor() string {
	p := c.dht("doctor")
	p.wait()
	return strings.Join(strings.Fields(asInstalled(p.output())), " ")
}

// asInstalled changes the commands in a text to those of an installed dht. The test binary looks like one of go run.
func asInstalled(text string) string { return strings.ReplaceAll(text, "go run . ", "dht ") }

// advised returns the first match of pattern in a piece of advice, which must have one.
func (c *trio) advised(advice, pattern string) string {
	c.t.Helper()
	match := regexp.MustCompile(pattern).FindString(advice)
	if match == "" {
		c.t.Fatalf("the advice lacks %q:\n%s", pattern, advice)
	}
	return match
}

// saveKeys makes the dump that the advice names, which fails if mac cannot read all its keys.
func (c *trio) saveKeys(advice string) {
	command := c.advised(advice, `dht dump --node (mac|NODE) > NEW-FILE`)
	_ = c.shell(strings.Replace(command, "NODE", "mac", 1))
}

func (c *trio) loadSavedKeys(advice string) {
	check(c.t, c.shell(c.advised(advice, `dht load --allow-incomplete NEW-FILE`)))
}

func (c *trio) turnOff() {
	c.stop("mac")
	needs.Until(c.t, "mac counts as down", func() bool { return strings.Contains(c.status(), "mac is down") })
}

func (c *trio) turnOn(advice string) {
	c.advised(advice, `dht node mac`)
	c.start("mac")
}

// mount mounts something at dir until the test ends, or skips the test if that is impossible here.
func (c *trio) mount(dir string, args ...string) {
	if os.Geteuid() != 0 {
		c.t.Skip("only root can mount a disk")
	}
	if out, err := exec.Command("mount", append(args, dir)...).CombinedOutput(); err != nil {
		c.t.Skipf("a disk cannot be mounted here: %v, %s", err, out)
	}
	c.t.Cleanup(func() { _ = exec.Command("umount", "--lazy", dir).Run() }) // it may be unmounted already
}

func (c *trio) makeReadOnly() {
	c.stop("mac")
	dir := c.dataDir("mac")
	c.mount(dir, "--bind", "-o", "ro", dir)
	c.start("mac")
	c.awaitKeys(len(trioKeys))
}

func (c *trio) makeWritable(advice string) {
	c.saveKeys(advice)
	c.advised(advice, `make the disk writable.* restart`)
	c.stop("mac")
	check(c.t, exec.Command("umount", "--lazy", c.dataDir("mac")).Run())
	c.start("mac")
}

// abortDisk moves mac to a disk of its own, which the kernel then makes read-only, as after a fault.
func (c *trio) abortDisk() {
	needs.Programs(c.t, "mkfs.ext4")
	c.stop("mac")
	dir := c.dataDir("mac")
	check(c.t, c.shell("truncate -s 16M image && mkfs.ext4 -q -d "+dir+" image"))
	c.mount(dir, "-o", "loop,errors=remount-ro", c.path("image"))
	c.start("mac")
	c.awaitHealthy()
	check(c.t, exec.Command("mount", "-o", "remount,abort", dir).Run())
}

// repairDisk begins with a refused change, since nothing else shows the fault of an idle node.
func (c *trio) repairDisk(string) {
	c.advised(asInstalled(c.change("drain", "mac")), `follow dht doctor`)
	advice := c.doctor()
	c.saveKeys(advice)
	c.advised(advice, `copy the data directory to one that is`)

	c.stop("mac")
	dir := c.dataDir("mac")
	check(c.t, replaceDir(c.path("copy"), dir))
	check(c.t, exec.Command("umount", "--lazy", dir).Run())
	check(c.t, replaceDir(dir, c.path("copy")))
	c.start("mac")
}

func (c *trio) deleteDirectory() { check(c.t, os.RemoveAll(c.dataDir("mac"))) }

func (c *trio) replaceDirectory(advice string) {
	c.saveKeys(advice)
	c.advised(advice, `restart the node, follow dht doctor`)
	c.stop("mac")
	c.start("mac")

	needs.Until(c.t, "mac misses its data", func() bool { return strings.Contains(c.status(), "data of mac is missing") })
	check(c.t, c.shell(c.advised(c.doctor(), `dht confirm-loss mac`)))
	c.awaitHealthy()
	c.loadSavedKeys(advice)
}

// zeroBlock overwrites the end of the current value of [longKey] in the journal of mac, and some records after it.
func (c *trio) zeroBlock() {
	path := filepath.Join(c.dataDir("mac"), "00000001.jsonl")
	journal, err := os.ReadFile(path)
	check(c.t, err)
	value := valueOf(longKey, today)
	at := bytes.Index(journal, value)
	if at < 0 {
		c.t.Fatalf("%s lacks the value of %s", path, longKey)
	}

	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	check(c.t, err)
	_, err = file.WriteAt(make([]byte, 1024), int64(at+len(value)-1))
	check(c.t, errors.Join(err, file.Close()))
}

func (c *trio) damageWhileStopped() {
	c.stop("mac")
	c.zeroBlock()
	c.start("mac")
	needs.Until(c.t, "mac serves the keys after the damage", func() bool {
		for _, r := range c.read("android") {
			if r.Node == "mac" {
				return true
			}
		}
		return false
	})
}

func (c *trio) damageWhileRunning() {
	c.zeroBlock()
	get := c.dht("get", longKey)
	get.wait()
	if !strings.Contains(get.output(), string(events.ErrCorrupt)) {
		c.t.Fatalf("a get has not met the damage: %.100s", get.output())
	}
}

// repair also runs the command for a backup that dht fsck prints.
func (c *trio) repair(advice string) {
	needs.Programs(c.t, "zgrep")
	c.saveKeys(advice)
	c.advised(advice, `dht fsck --repair`)
	c.stop("mac")
	report := c.dht("fsck", c.dataDir("mac"), "--repair").succeed()
	c.start("mac")
	c.awaitHealthy()

	restore := c.advised(asInstalled(report), `(zgrep|dht load) .*`)
	check(c.t, c.shell(strings.NewReplacer("BACKUP", backupFile, "FILE", backupFile).Replace(restore)))
	c.loadSavedKeys(advice)
}

// shell runs a command line, in which dht is the test binary.
func (c *trio) shell(line string) error {
	cmd := exec.Command("sh", "-c", `dht() { "$0" "$@"; }; `+line, executable(c.t))
	cmd.Dir = c.home
	cmd.Env = append(environment(c.home, 0), "PATH="+os.Getenv("PATH"))
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", line, err, out)
	}
	return nil
}
