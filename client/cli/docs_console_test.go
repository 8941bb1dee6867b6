package cli_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"dht/nodes/nodetest/needs"
)

// TestManual_Console runs the console blocks of each page on fresh nodes of dht up, and compares the output with the
// page, except for numbers, IDs and bars. An ellipsis stands for any text, or alone for any lines.
func TestManual_Console(t *testing.T) {
	needs.Speed(t)
	t.Parallel()
	needs.Programs(t, "curl", "redis-cli", "pkill")
	total := 0
	for _, page := range pages(t) {
		commands := commandsOf(strings.Join(blocks(t, repository(t, page), "console"), ""))
		if len(commands) == 0 {
			continue
		}
		total += len(commands)
		t.Run(page, func(t *testing.T) {
			if slices.ContainsFunc(commands, func(c transcript) bool { return strings.Contains(c.line, "--join") }) {
				lock := needs.JoinPorts(t)
				t.Cleanup(func() { _ = lock.Close() })
			}

			r := newReader(t)
			if !isUp(commands[0].line) {
				r.start(transcript{"dht up", "Ready."})
			}
			for _, c := range commands {
				r.run(c.line, c.output)
			}
		})
	}
	if total < 35 {
		t.Errorf("only %d commands found", total)
	}
}

func isUp(command string) bool { return strings.HasPrefix(command, "dht up") }

// blocks returns a page's fenced code blocks in the given language.
func blocks(t *testing.T, path, language string) (list []string) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	fence := regexp.MustCompile("(?s)```" + language + "\n(.*?)```")
	for _, block := range fence.FindAllStringSubmatch(string(text), -1) {
		list = append(list, block[1])
	}
	return list
}

type transcript struct{ line, output string }

func commandsOf(block string) (list []transcript) {
	for line := range strings.Lines(block) {
		if command, ok := strings.CutPrefix(line, "$ "); ok {
			list = append(list, transcript{line: strings.TrimSpace(command)})
		} else if len(list) > 0 {
			list[len(list)-1].output += line
		}
	}
	return list
}

// reader follows the manual in a directory like a fresh clone, with the test binary as dht.
type reader struct {
	t       *testing.T
	dir     string
	env     []string
	ports   *strings.Replacer // maps the ports of the built-in cluster file to this test's
	up      *exec.Cmd
	upOut   string         // the output of up until it was ready
	rest    sync.WaitGroup // drains the later output of up
	cluster transcript     // the command that started the cluster
	history []string       // the commands so far
}

func newReader(t *testing.T) *reader {
	t.Helper()
	dir := t.TempDir()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	bin := filepath.Join(dir, "bin")
	must(os.Mkdir(bin, 0o700))
	must(os.Symlink(self, filepath.Join(bin, "dht")))
	must(os.WriteFile(filepath.Join(dir, "Procfile"), []byte(contents(t, repository(t, "Procfile"))), 0o600))
	config, ports := clusterFiles(t, dir)
	r := &reader{t: t, dir: dir, ports: ports, env: append(os.Environ(),
		"PATH="+bin+string(os.PathListSeparator)+os.Getenv("PATH"),
		"XDG_DATA_HOME="+filepath.Join(dir, "data"),
		"DHT_CONFIG="+config, "DHT_LOG=terminal", "GORACE=atexit_sleep_ms=0")}
	t.Cleanup(r.stop)
	return r
}

func repository(t *testing.T, name string) string {
	t.Helper()
	path, err := filepath.Abs(filepath.Join("..", "..", name))
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// clusterFiles copies the cluster files of configs, with free ports, and returns the path of the built-in one.
func clusterFiles(t *testing.T, dir string) (path string, ports *strings.Replacer) {
	t.Helper()
	text, err := os.ReadFile(repository(t, "configs/three.toml"))
	if err != nil {
		t.Fatal(err)
	}
	used := regexp.MustCompile(`127\.0\.0\.1:(\d+)`).FindAllStringSubmatch(string(text), -1)
	free := needs.Ports(t, len(used))
	var pairs []string
	for i, address := range used {
		pairs = append(pairs, address[1], fmt.Sprint(free+i))
	}
	ports = strings.NewReplacer(pairs...)
	files, err := filepath.Glob(repository(t, "configs/*.toml"))
	if err == nil {
		err = os.Mkdir(filepath.Join(dir, "configs"), 0o700)
	}
	for _, file := range files {
		copied := filepath.Join(dir, "configs", filepath.Base(file))
		err = errors.Join(err, os.WriteFile(copied, []byte(ports.Replace(contents(t, file))), 0o600))
	}
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Join(dir, "configs", "three.toml"), ports
}

func (r *reader) command(line string) *exec.Cmd {
	cmd := exec.Command("sh", "-c", r.ports.Replace(line))
	cmd.Dir, cmd.Env = r.dir, r.env
	return cmd
}

func (r *reader) run(line, want string) {
	r.t.Helper()
	switch {
	case isUp(line):
		r.start(transcript{line, want})
		return
	case strings.HasPrefix(line, "dht monitor dht."):
		r.monitor(line, want)
		return
	case strings.HasPrefix(line, "pkill "):
		r.kill(line)
		return
	}

	r.history = append(r.history, line)
	out, err := r.command(line).CombinedOutput()
	if err != nil && !strings.Contains(string(out), "dht: ") {
		r.t.Errorf("$ %s: %v", line, err)
	}
	r.compare(line, string(out), want)
}

// monitor runs a monitor of a subject such as dht.put, and repeats the reader's last put until it shows want.
func (r *reader) monitor(line, want string) {
	r.t.Helper()
	cmd := r.command("exec " + line + " > monitor.log")
	if err := cmd.Start(); err != nil {
		r.t.Fatal(err)
	}
	defer func() { _ = cmd.Process.Signal(syscall.SIGTERM); _ = cmd.Wait() }()

	request := ""
	for _, earlier := range r.history {
		if strings.HasPrefix(earlier, "dht "+strings.TrimPrefix(line, "dht monitor dht.")+" ") {
			request = earlier
		}
	}

	needs.Eventually(r.t, func() error {
		if err := r.command(request).Run(); err != nil {
			return fmt.Errorf("$ %s: %w", request, err)
		}
		if got, _ := os.ReadFile(filepath.Join(r.dir, "monitor.log")); !matches(string(got), "…\n"+want+"…") {
			return fmt.Errorf("$ %s prints\n%s\nthe manual shows\n%s", line, got, want)
		}
		return nil
	})
}

// kill runs a pkill command, and waits until the process is gone. It spares the nodes of other tests.
func (r *reader) kill(line string) {
	r.t.Helper()
	// The process ID is an argument of the shell, because in the line its digits could be taken for a port.
	amongChildren := func(line string) *exec.Cmd {
		cmd := r.command(line + ` -P "$1"`)
		cmd.Args = append(cmd.Args, "sh", fmt.Sprint(r.up.Process.Pid))
		return cmd
	}

	if out, err := amongChildren(line).CombinedOutput(); err != nil {
		r.t.Fatalf("$ %s: %v: %s", line, err, out)
	}
	needs.Until(r.t, "the process exits", func() bool {
		return amongChildren(strings.Replace(line, "pkill", "pgrep", 1)).Run() != nil
	})
}

// start replaces any running cluster with the one that c starts, and waits until it prints that it is ready.
func (r *reader) start(c transcript) {
	r.t.Helper()
	r.stop()
	r.up, r.cluster = r.command("exec "+c.line), c
	out, err := r.up.StdoutPipe()
	if err != nil {
		r.t.Fatal(err)
	}
	r.up.Stderr = r.up.Stdout
	if err := r.up.Start(); err != nil {
		r.t.Fatal(err)
	}
	lines := bufio.NewScanner(out)
	for r.upOut = ""; lines.Scan() && !strings.HasPrefix(lines.Text(), "Ready."); {
		r.upOut += lines.Text() + "\n"
	}
	if err := lines.Err(); err != nil {
		r.t.Fatal(err)
	}
	r.upOut += lines.Text()
	r.rest.Go(func() { _, _ = io.Copy(io.Discard, out) })
}

func (r *reader) stop() {
	if r.up == nil {
		return
	}
	_ = r.up.Process.Signal(syscall.SIGINT)
	r.rest.Wait()
	if err := r.up.Wait(); err != nil {
		r.t.Errorf("$ %s: %v", r.cluster.line, err)
	}
	r.up = nil
	if !strings.Contains(r.upOut, "Ready.") || !strings.Contains(r.cluster.output, "Ready.") {
		r.t.Errorf("dht up prints\n%s\nthe manual shows\n%s", r.upOut, r.cluster.output)
	}
}

var (
	varying = regexp.MustCompile(`[0-9a-f]{8}-[0-9a-f-]{27}|[0-9a-f]{8}"|[0-9.]+( ?(%|µs|ms|s\b))?|[█▉▊▋▌▍▎▏]+`)
	blanks  = regexp.MustCompile(`[ \t]+`)
	// The test binary takes itself for one of go run.
	undoCommand = regexp.MustCompile(`(dht|go run \.) undo [0-9a-f]{10}`)
)

// compare checks a command's output against the manual.
func (r *reader) compare(line, got, want string) {
	r.t.Helper()
	if !matches(got, want) {
		r.t.Errorf("$ %s prints\n%s\nthe manual shows\n%s", line, got, want)
	}
}

func matches(got, want string) bool {
	normal := func(s string) (text string) {
		s = undoCommand.ReplaceAllString(s, "dht undo ID")
		s = blanks.ReplaceAllString(varying.ReplaceAllString(s, "#"), " ")
		for line := range strings.SplitSeq(strings.TrimSpace(s), "\n") {
			text += strings.TrimRight(line, " #") + "\n" // drops a trailing bar, because a small share has none
		}
		return text
	}

	pattern := ""
	for line := range strings.Lines(normal(want)) {
		if line == "…\n" {
			pattern += `(.*\n)*`
		} else {
			pattern += strings.ReplaceAll(regexp.QuoteMeta(line), "…", ".*")
		}
	}
	return regexp.MustCompile(`^` + pattern + `$`).MatchString(normal(got))
}
