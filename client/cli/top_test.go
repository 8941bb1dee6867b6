//go:build unix

package cli_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/creack/pty"
)

// TestTop holds a real dht top at a real terminal to what shows only there: it
// draws, a node that is killed strikes, a new size is taken, and the terminal is
// given back. Only what changes is sent to a terminal.
func TestTop(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterProcess(t)
	c.dht("put", "greeting", "hello")
	s := c.at("TERM=xterm-256color", "top", "--every", "200ms")
	s.expect("\x1b[?1049h")
	s.draws(80, "epoch 1", "3 of 3 nodes up", "All is well.", "NODE", "linux", "md5 % 2 == 0", "android", "── ")
	c.kill("mac")
	s.expect("\x1b[31m", "keys stored only there are unavailable.", "down for")
	s.types("/mac\r")
	s.expect("(1 of 3)")
	s.draws(120, "2 of 3 nodes up", "mac is down: keys stored only there are unavailable.", "NODE", "sha1 % 3 == 0", "down for")
	s.types("q")
	s.ends(0)
	for _, restored := range []string{"\x1b[?1049l", "\x1b[?25h"} { // the screen before, the cursor
		if !strings.Contains(s.all, restored) {
			t.Errorf("no %q in %q", restored, s.all)
		}
	}
}

func TestTop_NobodyAnswers(t *testing.T) {
	w := newWorkplace(t)
	s := w.at("NO_COLOR=yes", "top", "--every", "200ms")
	s.expect("Trying again: no answer from any NATS server")
	s.types("\x03")
	s.ends(0)
	if strings.Contains(s.all, "\x1b[31m") {
		t.Errorf("colours in spite of NO_COLOR: %q", s.all)
	}
}

func TestTop_WithoutTerminal(t *testing.T) {
	w := newWorkplace(t)
	for _, args := range [][]string{{"top"}, {"top", "--json"}} {
		cmd := w.command(args...)
		out, _ := cmd.CombinedOutput()
		if code := cmd.ProcessState.ExitCode(); code != 2 || !strings.Contains(string(out), "dht status --json") {
			t.Errorf("%v: exit status %d, %s", args, code, out)
		}
	}
}

// draws gives the terminal another size, for which all is drawn again, until the texts stand
// there in this order: a dht top that begins before it has heard all nodes draws these later.
func (s *terminal) draws(columns uint16, texts ...string) {
	s.t.Helper()
	for try := range uint16(20) {
		if err := pty.Setsize(s.tty, &pty.Winsize{Rows: 25 + try%2, Cols: columns}); err != nil {
			s.t.Fatal(err)
		}
		s.shown = ""
		limit := time.After(time.Second)
		if !slices.ContainsFunc(texts, func(text string) bool { return !s.shows(text, limit) }) {
			return
		}
	}
	s.t.Fatalf("not drawn: %q, but %q", texts, s.shown)
}

// kill ends a node without a word.
func (c *clusterProcess) kill(node string) {
	c.t.Helper()
	cmd := c.nodes[node]
	delete(c.nodes, node)
	if err := cmd.Process.Kill(); err != nil {
		c.t.Fatal(err)
	}
	_ = cmd.Wait()
}
