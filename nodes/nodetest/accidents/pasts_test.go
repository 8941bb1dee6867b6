//go:build unix

package accidents_test

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"dht/nodes/nodetest/needs"
)

// past is what a machine has done before its next dht init or dht join. It leaves a default cluster, in which the key
// "which" has the value "old", unless that cluster is gone or off.
type past struct {
	happen func(m *machine)
	isGone bool // the default cluster file
	isOff  bool // all nodes of the default cluster
}

var pasts = map[string]past{
	"own cluster of the same name": {happen: func(m *machine) { m.found("home", "old") }},
	"own cluster of another name":  {happen: func(m *machine) { m.found("test", "old") }},
	"its directory deleted": {isGone: true, happen: func(m *machine) {
		m.found("test", "old")
		m.stopNode(syscall.SIGTERM)
		check(m.t, os.RemoveAll(m.path("user/test")))
	}},
	"a client": {happen: func(m *machine) {
		m.dht("join", otherCluster(m.t, "old").token(m, "--user", "bob", "--role", "writer")).succeed()
	}},
	"drained": {happen: func(m *machine) {
		other := otherCluster(m.t, "old")
		other.invite(m)
		other.dht("drain", m.name, "--copies", "1", "--keep-access", "--yes").succeed()
		m.stopNode(syscall.SIGTERM)
	}},
	"the first machine started over": {isOff: true, happen: func(m *machine) {
		other := otherCluster(m.t, "old")
		other.invite(m)
		m.stopNode(syscall.SIGTERM)
		other.stopNode(syscall.SIGTERM)
	}},
	"another live cluster": {happen: func(m *machine) { otherCluster(m.t, "old").invite(m) }},
}

// found creates and starts a cluster of one node, in which the key "which" has the given value.
func (m *machine) found(name, which string) {
	m.dht("init", name, m.name+"=127.0.0.1").succeed()
	m.startNode(nil)
	m.awaitReady()
	m.dht("put", "which", which).succeed()
}

// otherCluster returns the first machine of a new cluster that is called home.
func otherCluster(t *testing.T, which string) *machine {
	m := newMachine(t, first, false)
	m.found("home", which)
	return m
}

// token starts an invitation of the other machine, and returns its token.
func (m *machine) token(other *machine, args ...string) string {
	m.t.Helper()
	token, output := awaitToken(startProcess(m.t, m.path("user"), other.port, append([]string{"invite"}, args...)...))
	if token == "" {
		m.t.Fatalf("dht invite prints no token:\n%s", output)
	}
	return strings.TrimSpace(token)
}

// directories returns the directories below the home directory.
func (m *machine) directories() (list []string) {
	// A running node may rename files meanwhile.
	_ = filepath.WalkDir(m.path("user"), func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() {
			list = append(list, path)
		}
		return nil
	})
	return list
}

// nextClusters are the ways to a new cluster, in which the key "which" has the value "new". They return the output.
var nextClusters = map[string]func(m *machine, run func(args ...string) *process) string{
	"init": func(m *machine, run func(...string) *process) string {
		output := run("init", "home", "new=127.0.0.1", "--folder", "second").succeed()
		m.runs = append(m.runs, m.dht("-c", "second/cluster.toml", "node"))
		m.awaitReady()
		m.dht("-c", "second/cluster.toml", "put", "which", "new").succeed()
		return output
	},
	"join": func(m *machine, run func(...string) *process) string {
		join := run("join", otherCluster(m.t, "new").token(m, "new", "--yes"))
		needs.Until(m.t, "the node is ready", func() bool {
			return join.hasExited() || readyLine.MatchString(join.output())
		})
		return join.output()
	},
}

var readyLine = regexp.MustCompile(`\bready\b`)

// TestPasts checks which cluster a plain command reaches after dht init or dht join on a machine that has a past.
func TestPasts(t *testing.T) {
	needs.Time(t)
	for pastName, past := range pasts {
		for command, next := range nextClusters {
			for _, answer := range []string{"y", "n"} {
				t.Run(pastName+"/"+command+"/"+answer, func(t *testing.T) {
					t.Parallel()
					m := newMachine(t, first+1, false)
					past.happen(m)
					before := m.directories()

					m.port = needs.Ports(t, len(defaultPorts)) // an earlier node may be running
					output := next(m, func(args ...string) *process { return m.typed(answer, args...) })
					if wasAsked := strings.Contains(output, question); wasAsked == past.isGone {
						t.Errorf("asked: %t, in:\n%s", wasAsked, output)
					}

					if answer == "n" && !past.isGone {
						m.checkKept(past, output)
					}
					m.checkReaches("new")
					for _, dir := range before {
						if !exists(dir) {
							t.Errorf("%s was moved or deleted", dir)
						}
					}
				})
			}
		}
	}
}

// checkKept checks that the default is still the earlier one, and then runs the command that output has advised.
func (m *machine) checkKept(p past, output string) {
	if p.isOff {
		put := m.dht("put", "k", "v", "--timeout", "1s")
		put.wait()
		if put.cmd.ProcessState.Success() {
			m.t.Errorf("the default cluster is off, but a put succeeds:\n%s", put.output())
		}
	} else {
		m.checkReaches("old")
	}

	command := regexp.MustCompile(`run: (ln -sf [^\r\n]+)`).FindStringSubmatch(output)
	if command == nil {
		m.t.Fatalf("no command changes the default:\n%s", output)
	}
	m.shell(command[1])
}

// checkReaches checks that a plain put and get reach the cluster in which "which" has the given value.
func (m *machine) checkReaches(which string) {
	m.t.Helper()
	timeout := "--timeout=" + needs.Patience.String()
	m.dht("put", "k", "v", timeout).succeed()
	if got := m.dht("get", "which", timeout).succeed(); got != which {
		m.t.Errorf("plain commands reach the cluster %q, want %q", got, which)
	}
}

func (m *machine) shell(script string) {
	m.t.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = m.path("user")
	cmd.Env = []string{"HOME=" + cmd.Dir, "PATH=" + os.Getenv("PATH")}
	if output, err := cmd.CombinedOutput(); err != nil {
		m.t.Fatalf("%s: %v: %s", script, err, output)
	}
}

// Only a command that a person has typed asks, although all of these have a terminal.
func TestInit_ScriptIsNotAsked(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	m := newMachine(t, first, false)
	m.dht("init", "home", "a=127.0.0.1").succeed()

	for i, script := range []string{`exec "$@"`, `"$@"; exit $?`, `set -m; SUDO_USER=ada "$@"; exit $?`} {
		cmd := exec.Command("sh", "-c", script, "sh", executable(t), "init", fmt.Sprint("next", i), "a=127.0.0.1")
		output := strings.TrimSpace(m.runAtTerminal("y", cmd).succeed())
		if strings.Contains(output, question) || !strings.HasSuffix(output, "dht/default") {
			t.Errorf("%s: want no question, and the command last:\n%s", script, output)
		}
	}
}

// The data directory of a joined node is in the way of a trial cluster's node of the same name.
func TestForeignData_AdviceSparesTheJoinedNode(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	m := newMachine(t, first+1, false)
	m.dht("init", "home", m.name+"=127.0.0.1").succeed()
	otherCluster(t, "new").invite(m)
	m.stopNode(syscall.SIGTERM)

	m.startNode(nil)
	m.node().wait()
	advice := regexp.MustCompile(`run: (\w+ [^"\n]+)`).FindStringSubmatch(m.node().output())
	if advice == nil || strings.Contains(m.node().output(), "mv ") {
		t.Fatalf("want a command that moves nothing:\n%s", m.node().output())
	}

	m.shell(advice[1])
	m.startNode(nil)
	m.awaitReady()
	m.checkReaches("new")
}

// TestManual_StartOver follows the guide on a machine that has two clusters.
func TestManual_StartOver(t *testing.T) {
	if testing.Short() || runtime.GOOS == "darwin" {
		t.Skip("slow, and macOS has other directories")
	}
	t.Parallel()
	guide, err := os.ReadFile("../../../docs/guides/machines.md")
	check(t, err)
	script := regexp.MustCompile("(?s)\n## Start over\n.*?```sh\n(.*?)```").FindSubmatch(guide)[1]

	m := newMachine(t, first, false)
	m.found("home", "old")
	m.typed("y", "init", "test", "b=127.0.0.1").succeed()
	m.stopNode(syscall.SIGTERM)
	m.shell(string(script))

	m.found("home", "new")
	if old, _ := filepath.Glob(m.path("user/.local/share/dht.old-*/home/" + m.name)); len(old) != 1 {
		t.Errorf("the old keys are in %q", old)
	}
	if history := m.dht("history", "which").succeed(); strings.Contains(history, "old") {
		t.Errorf("the new cluster has the old one's data:\n%s", history)
	}
}
