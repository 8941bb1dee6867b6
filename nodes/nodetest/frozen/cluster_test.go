//go:build unix

package frozen_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"dht/client/cli"
	"dht/nodes/invite"
	"dht/nodes/nodetest/needs"
)

// programVariable makes the test binary act as dht.
const programVariable = "DHT_FROZEN_PROGRAM"

// TestMain lets the test binary act as dht. Nodes and commands are child processes, because the directories of a user
// are global to a process.
func TestMain(m *testing.M) {
	if os.Getenv(programVariable) != "" {
		os.Exit(cli.Main())
	}

	needs.Isolate()
	needs.Overlap()
	os.Exit(m.Run())
}

// cluster is a copy of a frozen cluster, on which this version runs.
type cluster struct {
	*relocation
	dir   string               // has the machines' home directories, and the directory want
	nodes map[string]*exec.Cmd // by name, which is also the machine's
}

// thaw copies the cluster in the directory dir of an archive. It starts no node.
func thaw(t *testing.T, archive, dir string) *cluster {
	needs.PrintLogFiles(t)
	c := &cluster{relocation: newRelocation(t), nodes: map[string]*exec.Cmd{}}
	c.dir = filepath.Join(c.root, dir)
	c.extract(archive)

	// Under an earlier clock, expired keys would be alive, and the history would lie in the future.
	dump, err := os.Stat(filepath.Join(c.dir, "want", "dump.jsonl"))
	check(t, err)
	if time.Now().Before(dump.ModTime()) {
		needs.Missing(t, "this machine's clock is behind the archive's date,", dump.ModTime())
	}
	return c
}

// want returns the content of a file in the directory want, or "" if the release did not write it.
func (c *cluster) want(name string) string {
	text, err := os.ReadFile(filepath.Join(c.dir, "want", name))
	if !errors.Is(err, fs.ErrNotExist) {
		check(c.t, err)
	}
	return string(text)
}

// wantRows returns the words of each line of [cluster.want].
func (c *cluster) wantRows(name string) (rows [][]string) {
	for line := range strings.Lines(c.want(name)) {
		rows = append(rows, strings.Fields(line))
	}
	return rows
}

func (c *cluster) dataDir(node string) string {
	return filepath.Join(c.dir, node, ".local/share/dht/home", node)
}

// command prepares dht on a machine.
func (c *cluster) command(ctx context.Context, machine string, args ...string) *exec.Cmd {
	program, err := os.Executable()
	check(c.t, err)

	home := filepath.Join(c.dir, machine)
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = home
	cmd.Env = append(needs.MutantVariables(),
		programVariable+"=1",
		"HOME="+home,
		"XDG_CONFIG_HOME="+home+"/.config", // macOS has other defaults
		"XDG_DATA_HOME="+home+"/.local/share",
		"GORACE=atexit_sleep_ms=0 halt_on_error=1", // otherwise every race-built process ends a second late
	)

	// The first releases had no default cluster file. Their users named this one.
	if _, err := os.Lstat(filepath.Join(home, ".config/dht/cluster.toml")); err != nil {
		cmd.Env = append(cmd.Env, "DHT_CONFIG=dht/cluster.toml")
	}
	return cmd
}

// startNodes starts all nodes, and waits until each machine sees them up.
func (c *cluster) startNodes() {
	for _, row := range c.wantRows("nodes") {
		name, args := row[0], row[1:]
		if args[0] == "join" {
			args[1] = c.rewriteToken(args[1])
		}

		log := needs.LogFile(c.t, name)
		node := c.command(c.t.Context(), name, args...)
		node.Stdout = log
		node.Stderr = log
		check(c.t, errors.Join(node.Start(), log.Close()))

		c.nodes[name] = node
		c.t.Cleanup(func() { _ = node.Wait() }) // the end of the test kills it, unless stopNodes has waited already
	}

	for name := range c.nodes {
		c.retry(name, "status")
	}
}

// rewriteToken replaces the addresses in a token. Its secret stays, by which dht join finds the saved grant.
func (c *cluster) rewriteToken(text string) string {
	token, err := invite.ParseToken(text)
	check(c.t, err)

	for i, addr := range token.Addrs {
		token.Addrs[i] = c.rewrite(addr)
	}
	return token.Encode()
}

// stopNodes stops all nodes, and checks that they exit cleanly.
func (c *cluster) stopNodes() {
	for _, node := range c.nodes {
		check(c.t, node.Process.Signal(syscall.SIGTERM))
	}
	for name, node := range c.nodes {
		if err := node.Wait(); err != nil {
			c.t.Errorf("stop %s: %v", name, err)
		}
	}
}

// run runs a command on a machine, with env added to its environment, and returns its stdout.
func (c *cluster) run(machine string, env []string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), needs.Patience)
	defer cancel()

	var stderr bytes.Buffer
	cmd := c.command(ctx, machine, args...)
	cmd.Env = append(cmd.Env, env...)
	cmd.Stderr = &stderr

	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("dht %s on %s: %w:\n%s%s", strings.Join(args, " "), machine, err, out, &stderr)
	}
	return string(out), nil
}

// retry repeats a command until it succeeds, because a busy machine may time it out, and returns its stdout.
func (c *cluster) retry(machine string, args ...string) (out string) {
	c.t.Helper()
	needs.Eventually(c.t, func() (err error) {
		out, err = c.run(machine, nil, args...)
		return err
	})
	return out
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
