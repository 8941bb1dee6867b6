//go:build unix

package cli_test

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// lockKey is stored on android.
const lockKey = "greeting"

func newLockCluster(t *testing.T) *clusterProcess {
	t.Helper()
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	return newClusterProcess(t)
}

// exits runs dht, checks its exit status, and returns its output.
func (w *workspace) exits(status int, args ...string) string {
	w.t.Helper()
	cmd := w.command(args...)
	out, _ := cmd.CombinedOutput()
	if got := cmd.ProcessState.ExitCode(); got != status {
		w.t.Errorf("dht %q: exit status %d, want %d: %s", args, got, status, out)
	}
	return string(out)
}

func (w *workspace) file(name string) string {
	text, _ := os.ReadFile(filepath.Join(w.dir, name))
	return string(text)
}

// holder is a dht lock whose command appends to the file log.
type holder struct {
	*workspace
	cmd    *exec.Cmd
	stderr bytes.Buffer
}

// stubborn survives SIGTERM and has a child that ignores it. The child keeps logging until it is killed.
const stubborn = `(trap '' TERM; while echo first >> log; do sleep 0.05; done) &
trap 'echo term >> log' TERM; wait; wait; wait`

// hold starts a holder, and returns when its command has logged something and the lock has been renewed.
func (w *workspace) hold(script string, flags ...string) *holder {
	w.t.Helper()
	h := &holder{workspace: w}
	h.cmd = w.command(slices.Concat([]string{"lock", lockKey, "--ttl", "6s"}, flags,
		[]string{"--", "sh", "-c", "echo $DHT_LOCK_TOKEN > token; " + script})...)
	h.cmd.Stderr, h.cmd.WaitDelay = &h.stderr, 20*time.Second
	if err := h.cmd.Start(); err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { _ = h.cmd.Process.Kill(); _ = h.cmd.Wait() })
	if !eventually(func() bool {
		return w.file("log") != "" && !strings.Contains(w.dht("get", lockKey, "--json"), w.file("token")[:36])
	}) {
		_ = h.cmd.Process.Kill()
		_ = h.cmd.Wait()
		w.t.Fatalf("the command does not start, or the lock is not renewed: %s", &h.stderr)
	}
	return h
}

func (h *holder) signal(sig os.Signal) {
	h.t.Helper()
	if err := h.cmd.Process.Signal(sig); err != nil {
		h.t.Fatal(err)
	}
}

func (h *holder) wantExit(status int, message string) {
	h.t.Helper()
	_ = h.cmd.Wait()
	if got := h.cmd.ProcessState.ExitCode(); got != status || !strings.Contains(h.stderr.String(), message) {
		h.t.Errorf("exit status %d, want %d and %q: %s", got, status, message, &h.stderr)
	}
}

// takeOver runs a second holder, and checks that the first command got SIGTERM and was dead before the second began.
func (h *holder) takeOver() {
	h.t.Helper()
	h.dht("lock", lockKey, "--wait", "1m", "--", "sh", "-c", "echo second >> log; sleep 0.3; echo $DHT_LOCK_TOKEN > next")
	if log := h.file("log"); !strings.Contains(log, "term\n") || !strings.HasSuffix(log, "second\n") {
		h.t.Errorf("the commands logged %q, want SIGTERM before the second holder", log)
	}
	if first, second := h.file("token"), h.file("next"); first >= second {
		h.t.Errorf("the token %s follows %s", second, first)
	}
}

func TestLock_RunsCommand(t *testing.T) {
	c := newLockCluster(t)
	cmd := c.command("lock", "k", "--", "sh", "-c", `cat; echo " $DHT_LOCK_KEY $1"; exit 42`, "sh", "--json")
	cmd.Stdin = strings.NewReader("input")
	if out, _ := cmd.CombinedOutput(); string(out) != "input k --json\n" || cmd.ProcessState.ExitCode() != 42 {
		t.Errorf("exit status %d: %q, want 42 and the echoed input", cmd.ProcessState.ExitCode(), out)
	}
	c.exits(3, "get", "k")
	c.exits(128+9, "lock", "k", "--", "sh", "-c", "kill -9 $$")
	c.exits(127, "lock", "k", "--", "no-such-command")
	c.exits(126, "lock", "k", "--", "./configs")
	c.exits(2, "lock", "k", "true")
	c.exits(2, "lock", "k", "--ttl", "10ms", "--", "true")
	// The background process would keep the pipe open.
	c.exits(0, "lock", "k", "--ttl", "6s", "--", "sh", "-c", "sleep 600 &")

	c.dht("put", "k", "data")
	if out := c.exits(4, "lock", "k", "--wait", "0", "--", "true"); !strings.Contains(out, "never expires") {
		t.Errorf("got %q, want a note that the key never expires", out)
	}
	if got := c.dht("get", "k"); got != "data" {
		t.Errorf("the value is %q, want data", got)
	}

	h := c.hold(`trap 'exit 9' TERM; trap 'echo usr1 >> log' USR1; echo first >> log; while :; do sleep 0.05; done`)
	if out := c.exits(4, "lock", lockKey, "--wait", "300ms", "--", "true"); !strings.Contains(out,
		fmt.Sprint("held by process ", h.cmd.Process.Pid)) {
		t.Errorf("got %q, want the holder's process ID", out)
	}
	h.signal(syscall.SIGUSR1)
	if !eventually(func() bool { return strings.Contains(c.file("log"), "usr1") }) {
		t.Error("SIGUSR1 is not passed on")
	}
	h.signal(syscall.SIGTERM)
	h.wantExit(9, "")
	c.exits(3, "get", lockKey)
}

func TestLock_MutualExclusion(t *testing.T) {
	c := newLockCluster(t)
	const contenders, rounds = 4, 3
	var wg sync.WaitGroup
	for range contenders {
		wg.Go(func() {
			for range rounds {
				c.exits(0, "lock", "k", "--", "sh", "-c",
					`mkdir inside && echo $DHT_LOCK_TOKEN >> tokens && sleep 0.05 && rmdir inside`)
			}
		})
	}
	wg.Wait()
	tokens := strings.Fields(c.file("tokens"))
	if !slices.IsSorted(tokens) || len(slices.Compact(tokens)) != contenders*rounds {
		t.Errorf("the tokens are %q, want one for each run, in increasing order", tokens)
	}
}

func TestLock_HolderIsKilled(t *testing.T) {
	h := newLockCluster(t).hold(stubborn)
	h.signal(syscall.SIGKILL)
	h.takeOver()
}

func TestLock_HolderIsStopped(t *testing.T) {
	h := newLockCluster(t).hold(stubborn)
	h.signal(syscall.SIGSTOP)
	h.takeOver()
	h.dht("put", lockKey, "someone else")
	h.signal(syscall.SIGCONT)
	h.wantExit(5, "lost the lock")
	if got := h.dht("get", lockKey); got != "someone else" {
		t.Errorf("the value is %q, want someone else", got)
	}
}

// Descendants that leave the process group, lose their parent or clear their environment are stopped too.
func TestLock_StopsDescendants(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux finds every descendant")
	}
	t.Parallel()
	const script = `step='trap "echo term >> log" TERM; while echo first >> log; do sleep 0.05; done'
		(setsid sh -c "$step" &); (env -i PATH="$PATH" setsid sh -c "$step" &); timeout 600 sh -c "$step"; echo done`
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL, syscall.SIGSTOP} {
		t.Run(sig.String(), func(t *testing.T) {
			h := newLockCluster(t).hold(script)
			before := h.dht("get", lockKey, "--json")
			if !eventually(func() bool { return h.dht("get", lockKey, "--json") != before }) { // the guard scans by then
				t.Fatal("the lock is not renewed")
			}
			h.signal(sig)
			h.takeOver()
		})
	}
	t.Run("exit", func(t *testing.T) {
		c := newLockCluster(t)
		out := c.exits(0, "lock", "k", "--", "sh", "-c", `timeout 600 sh -c 'touch step; sleep 600' &
			setsid sh -c 'touch daemon; while test -e daemon; do sleep 0.05; done; echo alive > log' > /dev/null 2>&1 &
			until test -e daemon -a -e step; do sleep 0.05; done`)
		_ = os.Remove(filepath.Join(c.dir, "daemon"))
		if !strings.Contains(out, "in another session") || !eventually(func() bool { return c.file("log") != "" }) {
			t.Errorf("the daemon was stopped or not named: %q", out)
		}
	})
}

func TestLock_NodeIsKilled(t *testing.T) {
	c := newLockCluster(t)
	h := c.hold(stubborn)
	_ = c.nodes["android"].Process.Kill()
	_ = c.nodes["android"].Wait()
	delete(c.nodes, "android")
	h.wantExit(5, "not renewed in time")
	if log := c.file("log"); strings.Count(log, "term\n") != 1 {
		t.Errorf("the command logged %q, want one SIGTERM", log)
	}
	c.exits(5, "lock", lockKey, "--wait", "0", "--timeout", "500ms", "--", "true")
}

func TestLock_IsTakenAway(t *testing.T) {
	h := newLockCluster(t).hold(stubborn)
	h.dht("put", lockKey, "someone else")
	h.wantExit(4, "lost the lock")
	if got := h.dht("get", lockKey); got != "someone else" {
		t.Errorf("the value is %q, want someone else", got)
	}
}

// lossyLink forwards connections to a node, and can discard the node's replies.
type lossyLink struct {
	addr string
	cut  atomic.Bool // discard everything
	// loseNext makes the link lose all replies to the next write.
	loseNext atomic.Bool
	muted    atomic.Pointer[string] // the reply subject of that write
	lost     atomic.Int32           // number of such writes that the client has given up on
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }

func newLossyLink(t *testing.T, target string) *lossyLink {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := &lossyLink{addr: listener.Addr().String()}
	var wg sync.WaitGroup
	forward := func(to, from net.Conn, edit func([]byte) []byte) {
		defer to.Close()
		_, _ = io.Copy(writerFunc(func(b []byte) (int, error) {
			if l.cut.Load() {
				return len(b), nil
			}
			// Hide the other servers, or a client that is cut off would move to one of them.
			return to.Write(bytes.ReplaceAll(edit(b), []byte("connect_urls"), []byte("ignored_urls")))
		}), from)
	}
	wg.Go(func() {
		for in, err := listener.Accept(); err == nil; in, err = listener.Accept() {
			out, err := net.Dial("tcp", target)
			if err != nil {
				in.Close()
				continue
			}
			wg.Go(func() { forward(in, out, l.misaddress) })
			wg.Go(func() { forward(out, in, l.inspect) })
		}
	})
	t.Cleanup(func() { listener.Close(); wg.Wait() })
	return l
}

var keyRequest = regexp.MustCompile(`PUB dht\.(get|update) (\S+)`)

// misaddress changes the subject of muted replies, so that the client ignores them.
func (l *lossyLink) misaddress(replies []byte) []byte {
	subject := l.muted.Load()
	if subject == nil {
		return replies
	}
	return bytes.ReplaceAll(replies, []byte(*subject+" "), []byte((*subject)[:len(*subject)-1]+"~ "))
}

// inspect selects the write whose replies are lost.
func (l *lossyLink) inspect(request []byte) []byte {
	m := keyRequest.FindStringSubmatch(string(request))
	switch muted := l.muted.Load(); {
	case m == nil:
	case muted != nil && *muted != m[2]:
		l.muted.Store(nil)
		l.lost.Add(1)
	case m[1] == "update" && l.loseNext.Swap(false):
		l.muted.Store(&m[2])
	}
	return request
}

func TestLock_HolderIsCutOff(t *testing.T) {
	c := newLockCluster(t)
	link := newLossyLink(t, c.ports.Replace("127.0.0.1:4222"))
	h := c.hold(stubborn, "-s", "nats://"+link.addr, "--timeout", "1s")
	link.cut.Store(true)
	h.takeOver()
	h.wantExit(5, "not renewed in time")
}

// TestLock_UnknownOutcome loses the replies to the write that takes the lock, and to one that renews it.
func TestLock_UnknownOutcome(t *testing.T) {
	c := newLockCluster(t)
	link := newLossyLink(t, c.ports.Replace("127.0.0.1:4222"))
	link.loseNext.Store(true)
	h := c.hold(`echo first >> log; until test -e done; do sleep 0.05; done`,
		"--ttl", "20s", "--timeout", "2s", "--wait", "0", "-s", "nats://"+link.addr)
	link.loseNext.Store(true)
	if !eventually(func() bool { return link.lost.Load() == 2 }) {
		t.Fatalf("the replies to %d writes were lost, want 2", link.lost.Load())
	}
	before := c.dht("get", lockKey, "--json")
	if !eventually(func() bool { return c.dht("get", lockKey, "--json") != before }) {
		t.Error("the lock is no longer renewed")
	}
	if err := os.WriteFile(filepath.Join(c.dir, "done"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	h.wantExit(0, "")
	c.exits(3, "get", lockKey)
}

// TestLock_Terminal checks that the command can read the terminal, is not suspended, and gives the terminal back.
func TestLock_Terminal(t *testing.T) {
	c := newLockCluster(t)
	s := c.startInTerminal("NO_COLOR=1", "lock", "outer", "--", "sh", "-c",
		`read z; dht lock k -- sh -c 'read a; echo "got $a"; read b; echo "got $b"'; read c; echo "then $c"; exec cat`)
	s.typeKeys("zero\rone\r")
	s.expect("got one")
	s.typeKeys("\x1atwo\r") // Ctrl-Z
	s.expect("got two")
	s.typeKeys("three\r")
	s.expect("then three")
	s.typeKeys("\x03")
	s.wantExit(128 + int(syscall.SIGINT))
	c.exits(3, "get", "outer")
}
