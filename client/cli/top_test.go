//go:build unix

package cli_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/creack/pty"
)

// TestTop runs a real dht top in a pseudo-terminal. It must draw, highlight a killed node, adapt to a new size and
// restore the terminal. The terminal receives only what has changed.
func TestTop(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterProcess(t)
	c.dht("put", "greeting", "hello")
	s := c.startInTerminal("TERM=xterm-256color", "top", "--every", "200ms")
	s.expect("\x1b[?1049h")
	s.awaitDrawn(80, "epoch 1", "3 of 3 nodes up", "All keys are available.",
		"NODE", "linux", "md5 % 2 == 0", "android", "── ")
	c.kill("mac")
	s.expect("\x1b[31m", "unavailable.", "down for")
	s.typeKeys("/mac\r")
	s.expect("(1 of 3)")
	s.awaitDrawn(120, "2 of 3 nodes up", "The keys on mac are unavailable.", "mac is down.", "NODE",
		"sha1 % 3 == 0", "down for")
	s.typeKeys("q")
	s.wantExit(0)
	for _, restored := range []string{"\x1b[?1049l", "\x1b[?25h"} { // the previous screen and the cursor
		if !strings.Contains(s.all, restored) {
			t.Errorf("no %q in %q", restored, s.all)
		}
	}
}

func TestTop_NoServer(t *testing.T) {
	w := newWorkspace(t)
	s := w.startInTerminal("NO_COLOR=yes", "top", "--every", "200ms")
	s.expect("Trying again: no answer from any NATS server")
	s.typeKeys("\x03")
	s.wantExit(0)
	if strings.Contains(s.all, "\x1b[31m") {
		t.Errorf("colours despite NO_COLOR: %q", s.all)
	}
}

func TestTop_WithoutTerminal(t *testing.T) {
	w := newWorkspace(t)
	for _, args := range [][]string{{"top"}, {"top", "--json"}} {
		cmd := w.command(args...)
		out, _ := cmd.CombinedOutput()
		if code := cmd.ProcessState.ExitCode(); code != 2 || !strings.Contains(string(out), "dht status --json") {
			t.Errorf("%v: exit status %d, %s; want 2 and advice", args, code, out)
		}
	}
}

// awaitDrawn resizes the terminal, which forces a full redraw, until the texts appear in this order. If top starts
// before all nodes have answered, it draws some of them later.
func (s *terminal) awaitDrawn(columns uint16, texts ...string) {
	s.t.Helper()
	for try := range uint16(20) {
		if err := pty.Setsize(s.tty, &pty.Winsize{Rows: 25 + try%2, Cols: columns}); err != nil {
			s.t.Fatal(err)
		}
		s.unread = ""
		limit := time.After(time.Second)
		if !slices.ContainsFunc(texts, func(text string) bool { return !s.shows(text, limit) }) {
			return
		}
	}
	s.t.Fatalf("%q was not drawn; got %q", texts, s.unread)
}

// kill stops a node with SIGKILL.
func (c *clusterProcess) kill(node string) {
	c.t.Helper()
	cmd := c.nodes[node]
	delete(c.nodes, node)
	if err := cmd.Process.Kill(); err != nil {
		c.t.Fatal(err)
	}
	_ = cmd.Wait()
}
