//go:build unix

package accidents_test

import (
	"bytes"
	"cmp"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
	_ "unsafe" // for go:linkname

	"dht/client/cli"
	"dht/nodes/nodetest/needs"
)

// portVariable makes the test binary act as dht. Its value is the first of the ports that a new node gets, or 0
// for the default ports.
const portVariable = "DHT_ACCIDENTS_PORT"

// defaultPorts is the table from which dht init, invite and join take the ports of a new node. No flag changes them,
// and on one loopback address, clusters would take the ports of each other's stopped nodes.
//
//go:linkname defaultPorts dht/configs/setup.ports
var defaultPorts []struct {
	key   string
	first int
	leaf  bool
	what  string
}

// TestMain lets the test binary act as dht. Nodes are child processes, because the directories of a user are global to
// a process.
func TestMain(m *testing.M) {
	n := len(defaultPorts)
	if n < 3 || defaultPorts[0].key != "tcp" || defaultPorts[1].key != "bus" || defaultPorts[n-1].key != "http" {
		panic("defaultPorts no longer matches the table in package setup")
	}

	if port, err := strconv.Atoi(os.Getenv(portVariable)); err == nil {
		for i := 0; i < n && port != 0; i++ {
			defaultPorts[i].first = port + i
		}
		os.Exit(cli.Main())
	}

	needs.Isolate()
	needs.Overlap()
	os.Exit(m.Run())
}

// process is a dht command that runs until it exits or the test ends.
type process struct {
	t      *testing.T
	cmd    *exec.Cmd
	exited chan struct{}

	reading sync.WaitGroup // the output of a terminal
	job     *os.Process    // dht itself, if cmd is a shell

	mu  sync.Mutex
	out bytes.Buffer // stdout and stderr
}

// startProcess runs dht as the user whose home directory is home. port is the value of [portVariable].
func startProcess(t *testing.T, home string, port int, args ...string) *process {
	t.Helper()
	p := &process{t: t, cmd: exec.Command(executable(t), args...), exited: make(chan struct{})}
	p.cmd.Stdout = p
	p.cmd.Stderr = p
	p.start(home, port)
	return p
}

func (p *process) start(home string, port int) {
	t := p.t
	t.Helper()
	p.cmd.Dir = home
	p.cmd.Env = append(environment(home, port), p.cmd.Env...)
	check(t, p.cmd.Start())

	go func() {
		_ = p.cmd.Wait() // see ProcessState
		p.reading.Wait()
		close(p.exited)
	}()
	t.Cleanup(func() {
		p.signal(syscall.SIGKILL)
		<-p.exited
		if out := p.output(); strings.Contains(out, "WARNING: DATA RACE") {
			t.Errorf("dht %v has a data race:\n%s", p.cmd.Args[1:], out)
		}
	})
}

func executable(t *testing.T) string {
	program, err := os.Executable()
	check(t, err)
	return program
}

// environment returns the variables with which the test binary acts as dht; see [startProcess].
func environment(home string, port int) []string {
	return append(needs.MutantVariables(),
		"HOME="+home,
		"XDG_CONFIG_HOME="+home+"/.config", // macOS has other defaults
		"XDG_DATA_HOME="+home+"/.local/share",
		"GORACE=atexit_sleep_ms=0", // otherwise every race-built process ends a second late
		portVariable+"="+strconv.Itoa(port),
	)
}

func (p *process) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.out.Write(b)
}

func (p *process) output() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.out.String()
}

func (p *process) signal(s syscall.Signal) { _ = cmp.Or(p.job, p.cmd.Process).Signal(s) } // it may have exited

func (p *process) hasExited() bool {
	select {
	case <-p.exited:
		return true
	default:
		return false
	}
}

func (p *process) wait() {
	p.t.Helper()
	select {
	case <-p.exited:
	case <-time.After(needs.Patience):
		p.t.Fatalf("dht %v does not exit:\n%s", p.cmd.Args[1:], p.output())
	}
}

// succeed waits until the command has succeeded, and returns its output.
func (p *process) succeed() string {
	p.t.Helper()
	p.wait()
	if !p.cmd.ProcessState.Success() {
		p.t.Fatalf("dht %v: %v:\n%s", p.cmd.Args[1:], p.cmd.ProcessState, p.output())
	}
	return p.output()
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
