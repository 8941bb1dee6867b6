package embedded_test

import (
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"
	"syscall"
	"testing"

	"dht/client/embedded"
)

// processState describes the settings that a library must leave alone.
func processState(t *testing.T) string {
	status, err1 := os.ReadFile("/proc/self/status")
	limits, err2 := os.ReadFile("/proc/self/limits")
	dir, err3 := os.Getwd()
	if err := errors.Join(err1, err2, err3); err != nil {
		t.Fatal(err)
	}
	gcPercent := debug.SetGCPercent(100)
	debug.SetGCPercent(gcPercent)
	return fmt.Sprintf("%s\n%s%s %q\n%d %d %d\n%p %v %p %p %d %p",
		regexp.MustCompile(`(?m)^(Umask|SigIgn|SigCgt):.*`).FindAll(status, -1), limits, dir, os.Environ(),
		gcPercent, debug.SetMemoryLimit(-1), runtime.GOMAXPROCS(0),
		net.DefaultResolver, net.DefaultResolver.PreferGo, slog.Default(), log.Writer(), log.Flags(), http.DefaultTransport)
}

// TestStart_LeavesTheProcessAlone runs in a child process, in which no node has run before. The child must print
// nothing, and die of a signal as if it had no node.
func TestStart_LeavesTheProcessAlone(t *testing.T) {
	const variable = "DHT_TEST_SIGNAL"
	signals := map[string]syscall.Signal{"TERM": syscall.SIGTERM, "none": 0}
	if name := os.Getenv(variable); name != "" {
		before, c := processState(t), oneNode(t)
		c.Nodes[0].Data = os.Getenv("DHT_TEST_DATA") // a killed process removes nothing
		n := start(t, embedded.Options{Config: c})
		wantCount(t, n.Client(), 1)
		runtime.GC()
		if after := processState(t); after != before {
			t.Fatalf("before:\n%s\nafter:\n%s", before, after)
		}
		if signals[name] != 0 {
			_ = syscall.Kill(os.Getpid(), signals[name])
			<-n.Failed()
		}
		wantErrorAtTheFileSizeLimit(t, n)
		return
	}
	for name, want := range map[string]string{"TERM": "signal: terminated", "none": "PASS\n<nil>"} {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout=1m")
		cmd.Env = append(os.Environ(), variable+"="+name, "DHT_TEST_DATA="+t.TempDir(), "TMPDIR="+t.TempDir())
		out, err := cmd.CombinedOutput()
		if got := fmt.Sprint(string(out), fmt.Sprint(err)); got != want && !strings.HasPrefix(got, "PASS\ncoverage") {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
}

// wantErrorAtTheFileSizeLimit checks that SIGXFSZ does not kill the process, although nothing ignores it.
func wantErrorAtTheFileSizeLimit(t *testing.T, n *embedded.Node) {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_FSIZE, &limit); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: 1, Max: limit.Max}); err != nil {
		t.Fatal(err)
	}
	defer syscall.Setrlimit(syscall.RLIMIT_FSIZE, &limit)
	if _, err := n.Client().Put(t.Context(), []byte("k"), []byte("v")); err == nil {
		t.Error("a put beyond the file size limit has succeeded")
	}
}
