//go:build unix

package cli_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"dht/nodes/nodetest/needs"

	"github.com/creack/pty"
)

// TestShell drives a real dht shell through a pseudo-terminal.
func TestShell(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterProcess(t)
	c.dht("put", "greeting", "hello")
	c.dht("put", "greek fire", "hot")

	began := time.Now()
	s := c.shell("three: 3 nodes, all up.  Type help")
	t.Logf("prompt after %v", time.Since(began))

	s.checkLineEditing()
	s.typeKeys("put secret topsecret\r") // the command history omits the value
	s.expect("stored on", "three> ")
	s.typeKeys(" get secret\r") // a leading space keeps it out of the command history
	s.expect("topsecret", "three> ")
	s.typeKeys("monitor\r")
	s.expect("watching dht.>")
	s.typeKeys("\x03") // ends the command, not the shell
	s.expect("three> ")
	s.typeKeys("exlpain greeting\r")
	s.expect(`unknown command "exlpain": did you mean explain?`, "three> ")
	s.typeKeys("\x04") // Ctrl-D
	s.wantExit(0)
	c.wantRecentLines("explain greeting\nget 'greek fire'\nkeys --node mac\n" +
		"get 'greek fire'\nexplain greeting\nput secret\nmonitor\n")

	s = c.shell("all up")
	s.typeKeys("\x1b[A\x1b[A") // the command history of the previous shell
	s.expect("put secret")
	s.typeKeys("\x15") // Ctrl-U
	c.stop("linux")
	s.typeKeys("status --timeout 500ms\r")
	s.expect("down", "three> ")
	s.typeKeys("get greeting\r") // a key of android
	s.expect("hello\r\n", "three> ")
	s.typeKeys("exit\r")
	s.wantExit(0)

	s = c.shell("3 nodes, no answer from linux")
	if err := s.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	s.wantExit(130)
}

// checkLineEditing checks tab completion and the keys that recall recent lines.
func (s *terminal) checkLineEditing() {
	s.t.Helper()
	s.typeKeys("exp\t") // commands
	s.expect("explain ")
	s.typeKeys("greeti")
	s.wantCompletion("explain greeting ") // keys
	s.typeKeys("\r")
	s.expect("The key greeting has these hashes")
	s.expect("three> ")
	s.typeKeys("get gr")
	s.wantCompletion("get 'gree") // the common prefix
	s.typeKeys("\t")              // lists all candidates
	s.expect("'greek fire'", "'greeting'")
	s.typeKeys("\x03") // Ctrl-C drops the line
	s.expect("^C", "three> ")
	s.typeKeys("get 'greek")
	s.wantCompletion("get 'greek fire' ")
	s.typeKeys("\r")
	s.expect("hot\r\n", "three> ")
	s.typeKeys("keys --no\t") // flags
	s.expect("keys --node ")
	s.typeKeys("ma")
	s.wantCompletion("keys --node mac ") // nodes
	s.typeKeys("\r")
	s.expect("three> ")
	s.typeKeys("\x1b[A\x1b[A\r") // up, up
	s.expect("hot\r\n", "three> ")
	s.typeKeys("\x12explain\r") // Ctrl-R
	s.expect("The key greeting has these hashes", "three> ")
}

// TestShell_OverTCP runs a script through one node, without access to the bus.
func TestShell_OverTCP(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterProcess(t)
	cmd := c.command("--tcp", c.ports.Replace("127.0.0.1:7402"), "-s", "nats://127.0.0.1:1", "shell")
	cmd.Stdin = strings.NewReader("put greeting hello\nget greeting\nkeys android\nget nothing\nget greeting -s nats://127.0.0.1:1 --tcp 127.0.0.1:1\n")
	out, _ := cmd.CombinedOutput()
	if want := "stored on android\nhello\nandroid\tgreeting\t5\ndht: line 4: key not found\ndht: line 5: no answer from"; !strings.HasPrefix(string(out), want) || cmd.ProcessState.ExitCode() != 3 {
		t.Errorf("exit status %d, %s; want 3 and the script's output", cmd.ProcessState.ExitCode(), out)
	}
}

func TestShell_LongLine(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterProcess(t)
	cmd := c.command("shell")
	cmd.Stdin = strings.NewReader("put greeting hello\nput long " + strings.Repeat("x", 4<<20) + "\nget greeting\n")
	out, err := cmd.CombinedOutput()
	if err == nil || !strings.Contains(string(out), "line 2 has 4 MiB or more") || strings.Contains(string(out), "hello") {
		t.Errorf("got %v and %s, want the refusal of line 2", err, out)
	}
}

// workspace is a directory with dht and a cluster file on free ports, and an environment that keeps all state there.
type workspace struct {
	t     *testing.T
	dir   string
	env   []string
	ports *strings.Replacer // maps the ports of the built-in cluster file to this test's
}

func newWorkspace(t *testing.T) *workspace {
	t.Helper()
	dir := t.TempDir()
	config, ports := clusterFiles(t, dir)
	self, err := os.Executable()
	if err == nil {
		err = os.Symlink(self, filepath.Join(dir, "dht"))
	}
	if err != nil {
		t.Fatal(err)
	}
	return &workspace{t, dir, append(os.Environ(), "DHT_CONFIG="+config,
		"PATH="+dir+string(os.PathListSeparator)+os.Getenv("PATH"),
		"XDG_DATA_HOME="+filepath.Join(dir, "data"), "XDG_STATE_HOME="+filepath.Join(dir, "state"),
		"TERM=xterm", "NO_COLOR=", "GORACE=atexit_sleep_ms=0"), ports}
}

func (w *workspace) command(args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(w.dir, "dht"), args...)
	cmd.Dir, cmd.Env = w.dir, w.env
	return cmd
}

func (w *workspace) dht(args ...string) string {
	w.t.Helper()
	out, err := w.command(args...).CombinedOutput()
	if err != nil {
		w.t.Fatalf("dht %v: %v: %s", args, err, out)
	}
	return string(out)
}

// ready waits until all three nodes are up.
func (w *workspace) ready() {
	w.t.Helper()
	var status []byte
	if !eventually(func() bool {
		status, _ = w.command("status", "--json", "--timeout", "500ms").Output()
		return areReady(string(status), "linux", "mac", "android")
	}) {
		w.t.Fatalf("not ready: %s", status)
	}
}

// clusterProcess is a cluster of three nodes, each in its own process.
type clusterProcess struct {
	*workspace
	nodes map[string]*exec.Cmd
}

func newClusterProcess(t *testing.T) *clusterProcess {
	t.Helper()
	c := &clusterProcess{newWorkspace(t), map[string]*exec.Cmd{}}
	needs.PrintLogFiles(t)
	for _, name := range []string{"linux", "mac", "android"} {
		log := needs.LogFile(t, name)
		defer log.Close()
		c.nodes[name] = c.command("node", name)
		c.nodes[name].Stdout, c.nodes[name].Stderr = log, log
		if err := c.nodes[name].Start(); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() {
		for name := range c.nodes {
			c.stop(name)
		}
	})
	c.ready()
	return c
}

func (c *clusterProcess) stop(node string) {
	cmd := c.nodes[node]
	delete(c.nodes, node)
	_ = cmd.Process.Signal(syscall.SIGTERM)
	if err := cmd.Wait(); err != nil {
		c.t.Errorf("node %s: %v", node, err)
	}
}

func (c *clusterProcess) wantRecentLines(want string) {
	c.t.Helper()
	path := filepath.Join(c.dir, "state", "dht", "history")
	got, err := os.ReadFile(path)
	if err != nil || string(got) != want {
		c.t.Errorf("the command history is\n%s\n%v, want\n%s", got, err, want)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		c.t.Errorf("the command history has mode %v, %v; want 0600", info.Mode(), err)
	}
}

// shell starts a dht shell that prints the given greeting. It retries, because on a busy machine the shell may greet
// before all nodes have answered.
func (c *clusterProcess) shell(greeting string) *terminal {
	c.t.Helper()
	for limit := time.Now().Add(30 * time.Second); ; {
		s := c.startInTerminal("NO_COLOR=1", "shell")
		s.expect("Type help", "> ")
		if strings.Contains(s.all, greeting) {
			return s
		}
		s.typeKeys(" exit\r") // a leading space keeps it out of the command history
		s.wantExit(0)
		if time.Now().After(limit) {
			c.t.Fatalf("the greeting is %q, want %q", s.all, greeting)
		}
	}
}

// terminal is a program running in a pseudo-terminal of 80 columns.
type terminal struct {
	t      *testing.T
	cmd    *exec.Cmd
	tty    *os.File
	output chan string
	unread string // =
	all    string
}

// startInTerminal starts a command in a pseudo-terminal.
func (w *workspace) startInTerminal(env string, args ...string) *terminal {
	w.t.Helper()
	return w.startInTerminalOfSize(pty.Winsize{Rows: 24, Cols: 80}, env, args...)
}

func (w *workspace) startInTerminalOfSize(size pty.Winsize, env string, args ...string) *terminal {
	w.t.Helper()
	s := &terminal{t: w.t, cmd: w.command(args...), output: make(chan string)}
	s.cmd.Env = append(w.env, env)
	var err error
	if s.tty, err = pty.StartWithSize(s.cmd, &size); err != nil {
		w.t.Fatal(err)
	}
	go func() {
		defer close(s.output)
		for buffer := make([]byte, 4096); ; {
			n, err := s.tty.Read(buffer)
			if err != nil { // the program has exited
				return
			}
			s.output <- string(buffer[:n])
		}
	}()
	return s
}

func (s *terminal) typeKeys(keys string) {
	s.t.Helper()
	if _, err := s.tty.WriteString(keys); err != nil {
		s.t.Fatal(err)
	}
}

// wantCompletion presses Tab until text is shown. Completion offers nothing if the nodes answer too slowly, as they may
// on a busy machine.
func (s *terminal) wantCompletion(text string) {
	s.t.Helper()
	for range 20 {
		s.typeKeys("\t")
		if s.shows(text, time.After(time.Second)) {
			return
		}
	}
	s.t.Fatalf("not completed to %q: %q", text, s.unread)
}

// expect waits until each text is shown, in this order.
func (s *terminal) expect(texts ...string) {
	s.t.Helper()
	limit := time.After(needs.Patience)
	for _, text := range texts {
		if !s.shows(text, limit) {
			s.t.Fatalf("no %q in %q", text, s.unread)
		}
	}
}

// shows reports whether text is shown before limit.
func (s *terminal) shows(text string, limit <-chan time.Time) bool {
	s.t.Helper()
	for !strings.Contains(s.unread, text) {
		select {
		case more, ok := <-s.output:
			if !ok {
				s.t.Fatalf("the program exited without printing %q: %q", text, s.unread)
			}
			s.unread += more
			s.all += more
		case <-limit:
			return false
		}
	}
	s.unread = s.unread[strings.Index(s.unread, text)+len(text):]
	return true
}

func (s *terminal) wantExit(status int) {
	s.t.Helper()
	for more := range s.output {
		s.all += more
	}
	_ = s.cmd.Wait()
	s.tty.Close()
	if got := s.cmd.ProcessState.ExitCode(); got != status {
		s.t.Errorf("exit status %d, want %d: %q", got, status, s.all)
	}
}
