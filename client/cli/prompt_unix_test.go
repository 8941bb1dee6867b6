//go:build unix

package cli_test

import (
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/creack/pty"

	"dht/configs"
	"dht/nodes/nodetest/needs"
)

// answer waits for a question, and types keys.
func (s *terminal) answer(question, keys string) {
	s.t.Helper()
	s.expect(question)
	s.typeKeys(keys)
}

// startAsWriter starts a cluster whose commands log in as the writer bob.
func startAsWriter(t *testing.T) (w *workspace, adminPassword, bobPassword string) {
	t.Helper()
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()

	w, config, _ := startSecured(t, "", "linux")
	_, adminPassword, err := configs.LoadLogin(config.LoginFile())
	if err != nil {
		t.Fatal(err)
	}
	bobPassword = strings.TrimSpace(w.dht("users", "add", "bob", "--role", "writer", "-q"))
	w.env = append(w.env, "NATS_USER=bob", "NATS_PASSWORD="+bobPassword)
	return w, adminPassword, bobPassword
}

func TestMonitor_NamesALoginThatMayRunIt(t *testing.T) {
	w, adminPassword, _ := startAsWriter(t)
	const advice = "dht users add NAME --role monitor"
	out, err := w.command("monitor", "--for", "1m").CombinedOutput()
	if err == nil || !strings.Contains(string(out), advice) {
		t.Errorf("got %q, %v; want a refusal with the advice %q", out, err, advice)
	}

	w.env = append(w.env, "NATS_USER=admin", "NATS_PASSWORD="+adminPassword)
	password := strings.TrimSpace(w.dht("users", "add", "eve", "--role", "monitor", "-q"))
	w.env = append(w.env, "NATS_USER=eve", "NATS_PASSWORD="+password)
	w.startInTerminal("NO_COLOR=1", "monitor").expect("a request appears once it is answered")
}

func TestPut_NamesTheEntryNodeOnATerminal(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	w, config, _ := startSecured(t, "", "linux")
	put := []string{"--tcp", config.Nodes[0].TCP, "--timeout", needs.Patience.String(), "put", "k", "v"}

	s := w.startInTerminal("NO_COLOR=1", put...)
	s.expect(", through linux")
	s.wantExit(0)
	if out, err := w.command(put...).CombinedOutput(); err != nil || string(out) != "stored on linux\n" {
		t.Errorf("a pipe gets %q, %v", out, err)
	}
}

func TestShell_Asks(t *testing.T) {
	w, password, _ := startAsWriter(t)
	w.dht("put", "user/a", "1")
	w.dht("put", "user/می\u200cخواهم", "2") // the line editor refuses such a prompt

	s := w.startInTerminal("NO_COLOR=1", "shell", "--timeout", needs.Patience.String())
	for _, no := range []string{"\r", "\x03", "\x04"} {
		s.answer("> ", "delete --prefix user/a\r")
		s.answer("[y/N]", no)
		s.expect("dht: ")
	}
	s.answer("> ", "delete --prefix user/\r")
	s.answer("[y/N] \r\n? ", "y\r")
	s.expect("deleted 2 keys")

	s.answer("> ", "undo\r")
	s.answer("user name [admin]: ", "\r")
	s.answer("password: ", password+"\r")
	s.answer("undo which?", "1\r")
	s.answer("restore 2 keys? [y/N]", "y\r")
	s.expect("restored 2 keys")

	// The admin's login is kept, but only for the commands that need it.
	s.answer("> ", "put later 1\r")
	s.expect("stored on")
	s.answer("> ", "history later\r")
	s.expect("bob")
	s.answer("> ", "exit\r")
	s.wantExit(0)

	history, err := os.ReadFile(filepath.Join(w.dir, "state", "dht", "history"))
	if err != nil || strings.Contains(s.all+string(history), password) || strings.Contains(string(history), "\ny\n") {
		t.Errorf("the password was shown, or an answer was saved: %q, %q, %v", s.all, history, err)
	}
}

func TestShell_AsksForPasswordOnAnyTerminal(t *testing.T) {
	w, password, _ := startAsWriter(t)
	w.dht("put", "k", "first-value")
	w.env = append(w.env, "NO_COLOR=1")

	for name, size := range map[string]pty.Winsize{"dumb": {Rows: 24, Cols: 80}, "xterm": {}} {
		s := w.startInTerminalOfSize(size, "TERM="+name, "shell")
		s.answer("> ", "history k\r")
		s.answer("user name [admin]: ", "\r")
		s.answer("password: ", password+"\r")
		s.expect("first-value")
		s.answer("> ", "exit\r")
		s.wantExit(0)
		if strings.Contains(s.all, password) {
			t.Errorf("TERM=%s shows the password: %q", name, s.all)
		}
	}
}

func TestUI_KnowsThePrefixes(t *testing.T) {
	w, _, _ := startAsWriter(t)
	w.env = append(w.env, "NATS_USER=", "NATS_PASSWORD=") // the admin
	password := strings.TrimSpace(w.dht("users", "add", "two", "--role", "writer", "--keys", "a/", "--keys", "b/", "-q"))
	w.env = append(w.env, "NATS_USER=two", "NATS_PASSWORD="+password)

	s := w.startInTerminal("NO_COLOR=1", "ui", "--no-browser")
	s.expect("Press Ctrl-C")
	response, err := http.Get(regexp.MustCompile(`http://\S+`).FindString(s.all) + "v1/status")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()

	var status struct{ Scope []string }
	if err := json.NewDecoder(response.Body).Decode(&status); err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(status.Scope, []string{"a/", "b/"}) {
		t.Errorf("the scope is %q; want a/ and b/", status.Scope)
	}
	s.typeKeys("\x03")
	s.wantExit(0)
}

func TestTerminal_AsksForAdmin(t *testing.T) {
	w, password, bobPassword := startAsWriter(t)
	w.dht("put", "k", "kept")
	logIn := func(line, user, password string) *terminal {
		s := w.startInTerminal("NO_COLOR=1", strings.Fields(line)...)
		s.answer("user name [admin]: ", user+"\r")
		s.answer("password: ", password+"\r")
		return s
	}

	for _, line := range []string{"history k", "dump --at now", "users add eve", "users list", "monitor --for 3s"} {
		s := logIn(line, "", password)
		s.wantExit(0)
		if strings.Contains(s.all, password) {
			t.Errorf("dht %s shows the password: %q", line, s.all)
		}
	}

	for _, c := range []struct{ user, password, want string }{
		{"", "", "no password was given"},
		{"", "mistyped", "name or password is wrong"},
		{"bob", bobPassword, "bob is not an admin"},
	} {
		s := logIn("undo", c.user, c.password)
		s.expect(c.want)
		s.wantExit(4)
	}

	for _, line := range []string{"history --json", "history -q", "restore k --to 0s --yes"} {
		s := w.startInTerminal("NO_COLOR=1", strings.Fields(line)...)
		s.expect("requires an admin")
		s.wantExit(4)
	}

	s := logIn("ui --admin --no-browser", "admin", password)
	s.answer("Press Ctrl-C", "\x03")
	s.wantExit(0)
}
