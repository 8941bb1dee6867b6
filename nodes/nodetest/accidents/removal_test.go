//go:build unix

package accidents_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"dht/nodes/nodetest/needs"
	"dht/nodes/store/segment"
)

// joined is a cluster of three machines that was made by tokens. The third one is to be removed.
type joined struct {
	t                      *testing.T
	first, second, leaving *machine
}

// newJoined returns a cluster with keys. rules has the rules of the three nodes.
func newJoined(t *testing.T, copies int, rules [3]string) *joined {
	c := &joined{t, newMachine(t, first, false), newMachine(t, first+1, false), newMachine(t, first+2, false)}
	c.first.dht("init", "home", c.first.name+"=127.0.0.1").succeed()
	c.first.startNode(nil)
	c.first.invite(c.second, "--copies", "1")
	c.first.invite(c.leaving, "--rule", rules[2], "--copies", fmt.Sprint(copies))
	c.first.dht("apply", "--rule", c.first.name+"="+rules[0], "--rule", c.second.name+"="+rules[1], "--yes").succeed()

	var lines strings.Builder
	for i := range 60 {
		fmt.Fprintf(&lines, `{"key":"%s%d","value":"v%[2]d"}`+"\n", []string{"k", "p/"}[i%2], i)
	}
	check(t, os.WriteFile(c.first.path("user/keys.jsonl"), []byte(lines.String()), 0o600))
	c.first.dht("load", "keys.jsonl", "--timeout", needs.Patience.String()).succeed()
	return c
}

// invite adds the node of another machine.
func (m *machine) invite(other *machine, flags ...string) {
	m.t.Helper()
	m.awaitReady()

	// The inviter chooses the ports, so it gets those of the new machine.
	args := append([]string{"invite", other.name, "--yes"}, flags...)
	invite := startProcess(m.t, m.path("user"), other.port, args...)
	token, output := awaitToken(invite)
	if token == "" {
		m.t.Fatalf("dht invite prints no token:\n%s", output)
	}

	other.runs = append(other.runs, other.dht("join", strings.TrimSpace(token)))
	invite.succeed()
	other.awaitReady()
}

func (m *machine) awaitReady() {
	m.t.Helper()
	needs.Until(m.t, m.name+" is ready or exits", func() bool {
		return strings.Contains(m.node().output(), `"msg":"ready"`) || !m.isRunning()
	})
	if !m.isRunning() {
		m.t.Fatalf("%s has exited:\n%s", m.name, m.node().output())
	}
}

// dump returns the values that dht dump prints, by key.
func (m *machine) dump(flags ...string) (map[string]string, error) {
	p := m.dht(append([]string{"dump"}, flags...)...)
	p.wait()
	if !p.cmd.ProcessState.Success() {
		return nil, fmt.Errorf("dht dump: %s", p.output())
	}

	values := map[string]string{}
	for line := range strings.Lines(p.output()) {
		var item struct{ Key, Value string }
		if json.Unmarshal([]byte(line), &item) == nil && item.Key != "" { // other lines are messages
			values[item.Key] = item.Value
		}
	}
	return values, nil
}

func (c *joined) checkKeys(want map[string]string) error {
	got, err := c.first.dump()
	if err == nil && !maps.Equal(got, want) {
		return fmt.Errorf("the cluster has %v, want %v", got, want)
	}
	return err
}

func (c *joined) file() string {
	text, err := os.ReadFile(filepath.Join(c.first.configDir(), "cluster.toml"))
	check(c.t, err)
	return string(text)
}

// kill kills the leaving node, and returns the arguments of the drain that dht doctor then advises.
func (c *joined) kill() (drain []string) {
	c.leaving.stopNode(syscall.SIGKILL)
	advice := regexp.MustCompile(`drain ` + c.leaving.name + `( --[a-z-]+)*`)
	needs.Until(c.t, "dht doctor advises a drain", func() bool {
		doctor := c.first.dht("doctor")
		doctor.wait()
		drain = strings.Fields(advice.FindString(strings.Join(strings.Fields(doctor.output()), " ")))
		return len(drain) > 0
	})
	return drain
}

var equalRules = [3]string{"otherwise", "otherwise", "otherwise"}

// TestDrain_OneCommand removes a node with one command and one question. No other key changes, the machine is locked
// out, the cluster file follows, the other nodes start again, and the name can be invited again.
func TestDrain_OneCommand(t *testing.T) {
	needs.Time(t)
	for kind, rules := range map[string][3]string{
		"equal":     equalRules,
		"catch-all": {"md5 % 2 == 0", "sha1 % 3 == 0", "otherwise"},
		"hash":      {"otherwise", "otherwise", "sha1 % 3 == 0"},
		"prefix":    {"otherwise", "otherwise", `prefix "p/"`},
		"confined":  {"otherwise", "otherwise", `prefix "p/" only`},
		"nothing":   {"otherwise", "otherwise", "nothing"},
	} {
		for _, copies := range []int{1, 3} {
			for _, state := range []string{"up", "dead"} {
				t.Run(fmt.Sprint(kind, "/", copies, "/", state), func(t *testing.T) {
					t.Parallel()
					checkDrain(newJoined(t, copies, rules), copies, state == "dead")
				})
			}
		}
	}
}

func checkDrain(c *joined, copies int, isDead bool) {
	want, err := c.first.dump()
	if err != nil || len(want) != 60 {
		c.t.Fatalf("got %d keys, %v", len(want), err)
	}
	own, err := c.first.dump("--node", c.leaving.name)
	check(c.t, err)

	drain := []string{"drain", c.leaving.name}
	if isDead {
		drain = c.kill()
	}
	losesKeys := isDead && copies == 1 && len(own) > 0
	if losesKeys {
		maps.DeleteFunc(want, func(key, _ string) bool { return own[key] != "" })
	}

	output := c.first.atTerminal("y", drain...).succeed()
	preview, _, _ := strings.Cut(output, question)
	isTruthful := losesKeys == strings.Contains(output, "will be lost")
	if strings.Count(output, question) != 1 || !isTruthful || !strings.Contains(preview, "is revoked") {
		c.t.Errorf("want one question, and a true preview with the revocation:\n%s", output)
	}
	check(c.t, c.checkKeys(want))
	if values, err := c.leaving.dump(); err == nil {
		c.t.Errorf("the removed machine has read %d keys", len(values))
	}

	output = c.first.dht("apply", "home/cluster.toml", "--yes").succeed()
	if !strings.Contains(output, "already has these settings") {
		c.t.Fatalf("the cluster file differs from the cluster:\n%s", output)
	}

	for _, m := range []*machine{c.leaving, c.second, c.first} {
		m.stopNode(syscall.SIGTERM)
	}
	c.first.startNode(nil)
	c.second.startNode(nil)
	needs.Eventually(c.t, func() error { return c.checkKeys(want) })

	c.first.invite(c.leaving)
	check(c.t, c.checkKeys(want))
}

// A script gets no change of the copies or of the cluster file that it has not named.
func TestDrain_Script(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newJoined(t, 3, equalRules)

	refused := c.first.atTerminal("y", "drain", c.leaving.name, "--keep-access", "--yes")
	refused.wait()
	command := regexp.MustCompile(`drain \w+ --copies 2 --keep-access --yes`).FindString(refused.output())
	if refused.cmd.ProcessState.ExitCode() != 4 || command == "" {
		t.Fatalf("want a refusal with the complete command:\n%s", refused.output())
	}
	c.first.dht(strings.Fields(command)...).succeed()
	if text := c.file(); strings.Count(text, "[[node]]") != 2 || !strings.Contains(text, "copies = 2") {
		t.Errorf("the file lacks the change:\n%s", text)
	}

	_, err := c.leaving.dump()
	check(t, err)

	// A drain that was interrupted may have completed in the background.
	again := c.first.dht("drain", c.leaving.name, "--keep-access", "--yes")
	again.wait()
	if !again.cmd.ProcessState.Success() || !strings.Contains(again.output(), "revoke "+c.leaving.name) {
		t.Errorf("want success, and the advice to revoke:\n%s", again.output())
	}

	c.first.dht("drain", c.leaving.name, "--dry-run").wait()
	_, err = c.leaving.dump()
	check(t, err)
	c.first.dht("drain", c.leaving.name, "--yes").succeed()
	needs.Until(t, "the revoked node exits", func() bool { return !c.leaving.isRunning() })

	c.first.invite(c.leaving, "--copies", "2")
	before := c.file()
	output := c.first.atTerminal("y", "drain", c.leaving.name, "--yes").succeed()
	if c.file() != before || !strings.Contains(output, "Remove "+c.leaving.name+" from") {
		t.Errorf("want advice, and an unchanged file:\n%s\n%s", output, c.file())
	}
}

// With fewer copies, every key would need the dead node.
func TestDrain_WrongNode(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newJoined(t, 3, equalRules)
	c.kill()

	drain := c.first.atTerminal("y", "drain", c.second.name)
	drain.wait()
	if !strings.Contains(drain.output(), "keys would need "+c.leaving.name+", which is down") {
		t.Errorf("want a refusal:\n%s", drain.output())
	}
	c.first.dht("put", "k", "v").succeed()
}

// The unclaimed keys would move to a node that is down, and be unavailable.
func TestDrain_HeirIsDown(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newJoined(t, 1, [3]string{"md5 % 2 == 0", "sha1 % 3 == 0", "otherwise"})
	c.second.stopNode(syscall.SIGKILL)
	before := c.file()

	drain := c.first.atTerminal("y", "drain", c.leaving.name)
	drain.wait()
	output := strings.Join(strings.Fields(drain.output()), " ")
	isExplained := strings.Contains(output, "could take the unclaimed keys, but it does not serve") &&
		strings.Contains(output, "once "+c.second.name+" works again") &&
		strings.Contains(output, "--rule "+c.second.name+"=otherwise")
	if drain.cmd.ProcessState.Success() || strings.Contains(output, question) || !isExplained || c.file() != before {
		t.Errorf("want no question, an unchanged file, and a refusal with the complete command:\n%s", drain.output())
	}
}

// injectIntoSyncs makes the syncs of a node fail or hang. fault is as for the option inject of strace.
func injectIntoSyncs(node *process, fault string) {
	t := node.t
	p := &process{t: t, exited: make(chan struct{})}
	p.cmd = exec.Command("strace", "-f", "-o", os.DevNull, "-e", "trace=fsync,fdatasync",
		"-e", "inject=fsync,fdatasync:"+fault, "-p", fmt.Sprint(node.cmd.Process.Pid))
	p.cmd.Stderr = p
	p.start(t.TempDir(), 0)

	needs.Until(t, "strace attaches", func() bool { return p.hasExited() || strings.Contains(p.output(), "attached") })
	if p.hasExited() {
		t.Skip("strace may not attach here:", p.output())
	}
}

// awaitTrim waits until the node has removed the padding from its journal. That is the last sync that a write causes.
func (m *machine) awaitTrim() {
	needs.Until(m.t, m.name+" trims its journal", func() bool {
		text, err := os.ReadFile(filepath.Join(m.dataDir(), segment.Name(1)))
		check(m.t, err)
		return bytes.HasSuffix(text, []byte("\n"))
	})
}

// The trial write before a change of the map finds a disk that fails or hangs.
func TestProbe_BadDisk(t *testing.T) {
	needs.Time(t)
	needs.Programs(t, "strace")

	// The node is alone and idle, because it would exit if one of its own writes met the fault.
	t.Run("fails with the only copy", func(t *testing.T) {
		t.Parallel()
		m := newMachine(t, first, false)
		m.dht("init", "home", m.name+"=127.0.0.1").succeed()
		m.startNode(nil)
		m.awaitReady()
		m.dht("put", "k", "value").succeed()
		m.awaitTrim()
		injectIntoSyncs(m.node(), "error=EIO")

		output := m.dht("apply", "--rule", m.name+"=otherwise weight 2", "--dry-run").succeed()
		if !strings.Contains(output, "cannot store a new cluster map") || m.dht("get", "k").succeed() != "value" {
			t.Errorf("want a warning, and the value:\n%s", output)
		}
	})

	t.Run("hangs with the only copy", func(t *testing.T) {
		t.Parallel()
		c := newTrio(t)
		want := c.read("linux")
		injectIntoSyncs(c.nodes["mac"], "delay_enter=300s")

		c.advised(c.change("drain", "linux"), `any change would hide the keys of mac`)
		check(t, c.unreadable("android", want))
	})

	t.Run("fails with one of three copies", func(t *testing.T) {
		t.Parallel()
		c := newJoined(t, 3, equalRules)
		want, err := c.first.dump()
		check(t, err)
		injectIntoSyncs(c.leaving.node(), "error=EIO")

		c.first.atTerminal("y", "drain", c.leaving.name).succeed()
		c.leaving.node().wait()
		check(t, c.checkKeys(want))
		if log := c.leaving.node().output(); !strings.Contains(log, "check the disk and the system log") {
			t.Errorf("the log does not say what to do:\n%s", log)
		}
	})
}

// An admin who removes their own machine, or the one with the CA key, can go on.
func TestDrain_OwnMachine(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	first, second, third := newMachine(t, first, false), newMachine(t, first+1, false), newMachine(t, first+2, false)
	first.dht("init", "home", first.name+"=127.0.0.1").succeed()
	first.startNode(nil)
	first.invite(second, "--role", "admin")
	first.invite(third)
	if output := first.dht("rules", "--live").succeed(); !strings.Contains(output, "copies = 3") {
		t.Fatalf("three machines keep fewer than three copies:\n%s", output)
	}
	first.dht("put", "greeting", "hello").succeed()

	for i, m := range []*machine{first, second} {
		output := m.dht("drain", m.name, "--copies", fmt.Sprint(2-i), "--yes").succeed()
		if !strings.Contains(output, "Revoked the key of "+m.name) {
			t.Errorf("%s was not revoked:\n%s", m.name, output)
		}

		output += m.dht("get", "greeting").succeed() + m.dht("users", "add", "of-"+m.name).succeed()
		if strings.Contains(output, "recover") {
			t.Errorf("%s is advised to recover:\n%s", m.name, output)
		}
		needs.Until(t, "the node of "+m.name+" exits", func() bool { return !m.isRunning() })
	}

	if output := first.dht("doctor").succeed(); !strings.Contains(output, "only a client") {
		t.Errorf("doctor does not say that the node has left:\n%s", output)
	}
}

// At one copy, no change may give the keys of a healthy node to one that is down. The advised drain leads on.
func TestDrain_ReceiverIsDown(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newJoined(t, 1, equalRules)
	want, err := c.first.dump("--node", c.second.name)
	check(t, err)
	c.kill()

	var advised string
	for _, command := range [][]string{
		{"drain", c.second.name},
		{"apply", "--rule", c.second.name + "=nothing"},
		{"invite", "nas", "--copies", "2"},
	} {
		p := c.first.dht(append(command, "--yes")...)
		if token, _ := awaitToken(p); token != "" {
			t.Fatalf("%v prints a token", command)
		}
		p.wait()
		advised = regexp.MustCompile(`drain ` + c.leaving.name + ` --lose-keys`).FindString(p.output())
		if p.cmd.ProcessState.ExitCode() != 4 || advised == "" {
			t.Fatalf("%v: want a refusal with advice:\n%s", command, p.output())
		}

		output := c.first.dht(append(command, "--dry-run")...).succeed()
		if !strings.Contains(output, "would end with: refused") {
			t.Errorf("%v: the dry run does not show the refusal:\n%s", command, output)
		}
	}

	c.first.dht(append(strings.Fields(advised), "--yes")...).succeed()
	c.first.dht("drain", c.second.name, "--yes").succeed()
	got, err := c.first.dump()
	check(t, err)
	for key, value := range want {
		if got[key] != value {
			t.Errorf("%s has the value %q, want %q", key, got[key], value)
		}
	}
}
