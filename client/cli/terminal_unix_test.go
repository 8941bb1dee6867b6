//go:build unix

package cli_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"
)

// TestTerminal_Looks runs the commands that draw bars in a terminal of 80 columns, with and without colours.
func TestTerminal_Looks(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterProcess(t)
	for _, args := range [][]string{{"rules"}, {"scatter", "--count", "200"}, {"demo"}} {
		plain := c.terminalOutput("NO_COLOR=1", args...)
		if strings.Contains(plain, "\x1b[3") || strings.Contains(plain, "\x1b[1m") {
			t.Errorf("dht %v uses colours despite NO_COLOR: %q", args, plain)
		}
		if coloured := c.terminalOutput("NO_COLOR=", args...); !strings.Contains(coloured, "\x1b[32m█") {
			t.Errorf("dht %v has no green bar at a terminal: %q", args, coloured)
		}
		table, _, _ := strings.Cut(plain[strings.Index(plain, "NODE "):], "\r\n\r\n")
		if strings.Count(table, "█") < 10 || strings.Count(table, "\n") != 3 {
			t.Errorf("dht %v draws\n%s", args, table)
		}
		for line := range strings.Lines(table) {
			if width := utf8.RuneCountInString(strings.TrimRight(line, "\r\n")); width > 80 {
				t.Errorf("dht %v: a line of %d columns: %s, want at most 80", args, width, line)
			}
		}
	}
}

// TestTerminal_Logs checks that a node logs readable text when it runs in a terminal.
func TestTerminal_Logs(t *testing.T) {
	if testing.Short() {
		t.Skip("needs another program")
	}
	w := newWorkspace(t)
	node := w.startInTerminal("NO_COLOR=1", "node", "linux")
	node.expect("ready")
	node.typeKeys("\x03")
	node.wantExit(0)
	if !regexp.MustCompile(`(?m)^\d\d:\d\d:\d\d INF ready node=linux rule="md5 % 2 == 0" data=\S+/linux`).MatchString(node.all) {
		t.Errorf("the log is %q, want a text line for ready", node.all)
	}
}

// A watcher such as esbuild's exits when its stdin ends. The line's stdin must not be the terminal either, which the
// line could not read in the background.
func TestTerminal_UpKeepsStdinOpen(t *testing.T) {
	if testing.Short() {
		t.Skip("needs another program")
	}
	w := newWorkspace(t)
	procfile := "css: test -p /dev/stdin && echo is a $(echo pipe); cat; echo has $(echo ended)\nlinux: dht node linux\n"
	if err := os.WriteFile(filepath.Join(w.dir, "Procfile"), []byte(procfile), 0o600); err != nil {
		t.Fatal(err)
	}

	up := w.startInTerminal("NO_COLOR=1", "up", "-f", "Procfile")
	up.expect("is a pipe", "Ready.")
	up.typeKeys("\x03")
	up.wantExit(0)
	if strings.Contains(up.all, "has ended") {
		t.Errorf("the line's stdin has ended:\n%s", up.all)
	}
}

// terminalOutput returns what a command prints in a terminal.
func (w *workspace) terminalOutput(env string, args ...string) string {
	w.t.Helper()
	s := w.startInTerminal(env, args...)
	s.wantExit(0)
	return s.all
}

// A value from an unexpected cluster would mislead, so this note is printed beside data too.
func TestTerminal_NamesAnotherCluster(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterProcess(t)
	c.dht("put", "k", "v")

	c.env = append(c.env, "DHT_CONFIG=", "XDG_CONFIG_HOME="+filepath.Join(c.dir, "config"))
	c.dht("init", "home", "one=127.0.0.1")
	got := c.terminalOutput("NATS_URL="+c.ports.Replace("127.0.0.1:4222"), "get", "k")
	if want := `this is the cluster "three"`; !strings.Contains(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// TestTerminal_Values checks that control characters in a value are escaped for a terminal, and passed unchanged to a
// pipe.
func TestTerminal_Values(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterProcess(t)
	const value = "one\n\ttwo\x1b]0;title\a\xff\r\n"
	c.dht("put", "odd", value)
	if got := c.terminalOutput("NO_COLOR=1", "get", "odd"); !strings.Contains(got,
		"one\r\n\ttwo\\x1b]0;title\\a\\xff\\r\r\n\r\n") || strings.Contains(got, "\x1b") {
		t.Errorf("the terminal got %q, want escaped controls", got)
	}
	if got := c.dht("get", "odd"); got != value {
		t.Errorf("a pipe got %q, want the exact value", got)
	}
	c.dht("put", "even", "one\n\ttwo")
	if got := c.terminalOutput("NO_COLOR=1", "get", "even"); got != "one\r\n\ttwo\r\n" {
		t.Errorf("the terminal got %q, want the newline and tab unescaped", got)
	}
}

// TestTerminal_Dump checks that the lines of a dump are not mixed with its progress count or with notes.
func TestTerminal_Dump(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterProcess(t)
	c.dht("put", "a", "1")
	c.dht("put", "b", "2")
	got := c.terminalOutput("NO_COLOR=1", "dump")
	if lines := strings.Split(got, "\r\n"); len(lines) != 3 || !strings.HasPrefix(lines[0], "{") ||
		!strings.HasPrefix(lines[1], "{") || lines[2] != "" {
		t.Errorf("got %q, want only two JSON lines", got)
	}
	file := filepath.Join(c.dir, "backup.jsonl")
	if got := c.terminalOutput("NO_COLOR=1", "dump", "-o", file); !strings.Contains(got, "dumped 2 keys") {
		t.Errorf("got %q, want the count of a dump to a file", got)
	}

	for want, args := range map[string][]string{
		"a=1\r\nb=2\r\n": {"dump", "--format", "env", "--at", "0s"},
		"1\r\n":          {"get", "a", "--at", "0s"},
	} {
		if got := c.terminalOutput("NO_COLOR=1", args...); strings.ReplaceAll(got, "'", "") != want {
			t.Errorf("dht %v prints %q, want %q", args, got, want)
		}
	}

	c.dht("put", "odd", "\x1b")
	for want, args := range map[string][]string{
		"warning: the dump is empty": {"dump", "--prefix", "none"},
		"warning: unprintable bytes": {"dump", "--format", "env"},
		"unprintable bytes":          {"get", "odd"},
		"no keys begin with":         {"keys", "--prefix", "none"},
	} {
		if got := c.terminalOutput("NO_COLOR=1", args...); !strings.Contains(got, want) {
			t.Errorf("dht %v prints %q, want %q", args, got, want)
		}
	}
}

// TestTerminal_PutWithoutValue checks that a put without a value explains what to do, and never stores empty input.
func TestTerminal_PutWithoutValue(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterProcess(t)
	c.dht("put", "k", "kept")
	for _, flag := range []string{"--json", "-q"} {
		s := c.startInTerminal("NO_COLOR=1", "put", "k", flag)
		s.wantExit(2)
		if !strings.Contains(s.all, "write the value after the key") {
			t.Errorf("put k %s printed %q, want advice to give a value", flag, s.all)
		}
	}
	s := c.startInTerminal("NO_COLOR=1", "put", "k")
	s.expect("reading the value from the terminal; press Ctrl-D to finish")
	s.typeKeys("\x04")
	s.wantExit(2)
	if got := c.dht("get", "k"); got != "kept" {
		t.Errorf("k is %q, want kept", got)
	}
}

// TestTerminal_DeleteAsks checks that a prefix is deleted only after confirmation.
func TestTerminal_DeleteAsks(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterProcess(t)
	c.dht("put", "user/a", "1")
	c.dht("put", "user/b", "2")
	for answer, status := range map[string]int{"\r": 4, "n\r": 4, "\x04": 4, "yes, but\r": 4} {
		s := c.startInTerminal("NO_COLOR=1", "delete", "--prefix", "user/")
		s.expect("delete 2 keys, from user/a to user/b? [y/N]")
		s.typeKeys(answer)
		s.wantExit(status)
	}
	if got := c.dht("get", "user/a"); got != "1" {
		t.Errorf("user/a is %q, want 1", got)
	}
	s := c.startInTerminal("NO_COLOR=1", "delete", "--prefix", "user/")
	s.expect("[y/N]")
	s.typeKeys("\x03")
	s.wantExit(130)
	s = c.startInTerminal("NO_COLOR=1", "delete", "--prefix", "user/")
	s.expect("[y/N]")
	s.typeKeys("Y\r")
	s.wantExit(0)
	if got := c.dht("keys"); got != "no keys\n" {
		t.Errorf("keys remain after the delete: %s", got)
	}
}

// TestTerminal_ApplyAsks checks that undoing someone else's change needs a separate confirmation.
func TestTerminal_ApplyAsks(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterProcess(t)
	first := filepath.Join(c.dir, "first.toml")
	if err := os.WriteFile(first, []byte(c.dht("rules", "--live")), 0o600); err != nil {
		t.Fatal(err)
	}
	changed := strings.Replace(c.dht("rules", "--live"), "sha1 % 3 == 0", "sha1 % 4 == 0", 1)
	second := filepath.Join(c.dir, "second.toml")
	if err := os.WriteFile(second, []byte(changed), 0o600); err != nil {
		t.Fatal(err)
	}
	c.dht("apply", second, "--yes")
	s := c.startInTerminal("NO_COLOR=1", "apply", first)
	s.expect("the rule of mac became sha1 % 4 == 0 at epoch 2")
	s.expect("undo it? [y/N]")
	s.typeKeys("\r")
	s.wantExit(4)
	s = c.startInTerminal("NO_COLOR=1", "apply", first)
	s.expect("undo it? [y/N]")
	s.typeKeys("y\r")
	s.expect("change the cluster? [y/N]")
	s.typeKeys("y\r")
	s.wantExit(0)
	if got := c.dht("rules", "--live"); !strings.Contains(got, "epoch = 3\n") || !strings.Contains(got, "sha1 % 3 == 0") {
		t.Errorf("the live cluster file is %s, want epoch 3 with the first rule", got)
	}
}

func TestTerminal_DrainAsksAboutRule(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterProcess(t)
	text := strings.NewReplacer("sha1 % 3 == 0", "nothing", "copies = 1", "copies = 2").Replace(c.dht("rules", "--live"))
	file := filepath.Join(c.dir, "nothing.toml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	c.dht("apply", file, "--yes")

	s := c.startInTerminal("NO_COLOR=1", "drain", "linux")
	s.expect("Each key will have 1 copy instead of 2.", "If android is down, its keys are unavailable.")
	s.answer("change the cluster? [y/N]", "\r")
	s.wantExit(4)

	s = c.startInTerminal("NO_COLOR=1", "drain", "linux", "--copies", "2")
	s.expect("mac will store a copy of all keys although its rule is `nothing`")
	s.expect("copy all keys to mac? [y/N]")
	s.typeKeys("\r")
	s.wantExit(4)
	if got := c.dht("rules", "--live"); !strings.Contains(got, "epoch = 2\n") {
		t.Errorf("the cluster has changed: %s", got)
	}
}

func TestTerminal_EraseAsks(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterProcess(t)
	for answer, status := range map[string]int{"\r": 4, "y\r": 0} {
		dir := t.TempDir()
		if err := os.CopyFS(dir, os.DirFS(repository(t, "nodes/store/testdata/cluster/8b0147d"))); err != nil {
			t.Fatal(err)
		}
		s := c.startInTerminal("NO_COLOR=1", "fsck", "--erase", dir)
		s.expect("erase them? [y/N]")
		s.typeKeys(answer)
		s.wantExit(status)
		if _, err := os.Stat(filepath.Join(dir, "history")); os.IsNotExist(err) != (status == 0) {
			t.Errorf("the history after the answer %q: %v", answer, err)
		}
	}
}

// For two machines neither number of copies is a safe default.
func TestTerminal_InitAsks(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterProcess(t)
	for answer, want := range map[string]string{"\r": "copies = 2", "y\r": "copies = 1"} {
		dir := t.TempDir()
		s := c.startInTerminal("XDG_CONFIG_HOME="+t.TempDir(), "init", "home", "linux=192.0.2.1", "phone", "--folder",
			dir)
		s.expect("every key is unavailable while")
		s.expect("keep one copy instead of two? [y/N]")
		s.typeKeys(answer)
		s.wantExit(0)
		if text, err := os.ReadFile(filepath.Join(dir, "cluster.toml")); !strings.Contains(string(text), want) {
			t.Errorf("after the answer %q the file lacks %q: %v", answer, want, err)
		}
	}
}

// TestTerminal_Undo checks that an operation is undone by its number, and that undo by its printed command.
func TestTerminal_Undo(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterProcess(t)
	c.dht("put", "user/a", "1")
	c.dht("put", "user/b", "2")
	c.dht("delete", "--prefix", "user/", "--yes")
	for arg, status := range map[string]int{"1": 2, "--yes": 2, "0123456789": 4} {
		c.startInTerminal("NO_COLOR=1", "undo", arg).wantExit(status)
	}

	s := c.startInTerminal("NO_COLOR=1", "undo")
	s.expect("deleted 2 keys under user/")
	for _, answer := range []string{"9\r", "1\r"} {
		s.expect("undo which?")
		s.typeKeys(answer)
	}
	s.expect("restore 2 keys? [y/N]")
	s.typeKeys("y\r")
	s.wantExit(0)
	if got := c.dht("get", "user/a"); got != "1" {
		t.Errorf("user/a is %q, want 1", got)
	}

	id := regexp.MustCompile(`undo (\w{10})`).FindStringSubmatch(c.dht("undo"))[1]
	c.dht("undo", id, "--yes")
	if got := c.dht("keys"); got != "no keys\n" {
		t.Errorf("keys remain after the second undo: %s", got)
	}
}
