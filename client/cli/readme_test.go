package cli_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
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

// TestReadme runs every command of the console blocks of every page, in order,
// on one cluster that the first one starts, and holds what they print to what the
// README shows: letter for letter, but for numbers, hashes, bars and what it leaves out with "…".
// A cluster that another block starts is there for that block.
func TestReadme(t *testing.T) {
	needs.Speed(t)
	t.Parallel()
	needs.Programs(t, "curl", "redis-cli")
	r := newReader(t)
	commands := 0
	for _, path := range readmes(t) {
		for _, block := range blocks(t, path, "console") {
			before := r.cluster
			for _, c := range commandsOf(block) {
				commands++
				r.run(c.line, c.output)
			}
			r.resume(before)
		}
	}
	if commands < 35 {
		t.Errorf("only %d commands found", commands)
	}
	r.stop()
}

// TestReadme_GoIsCompiled looks the Go lines of a README up in its folder's examples, which are.
// A whole program is built by TestReadme_OtherModule.
func TestReadme_GoIsCompiled(t *testing.T) {
	found := 0
	for _, path := range readmes(t) {
		for _, block := range blocks(t, path, "go") {
			if strings.HasPrefix(block, "package main") {
				continue
			}
			found++
			example, err := os.ReadFile(filepath.Join(filepath.Dir(path), "example_test.go"))
			if err != nil {
				t.Fatal(err)
			}
			for line := range strings.Lines(block) {
				if !strings.Contains(string(example), strings.TrimSpace(line)) {
					t.Errorf("%s: no example has the line %q", path, line)
				}
			}
		}
	}
	if found == 0 {
		t.Fatal("no Go in any README")
	}
}

// TestReadme_EveryFolder wants one in each folder of the first two levels that has Go files.
func TestReadme_EveryFolder(t *testing.T) {
	root := repository(t, ".")
	for _, pattern := range []string{"*/*.go", "*/*/*.go"} {
		files, err := filepath.Glob(filepath.Join(root, pattern))
		if err != nil || len(files) == 0 {
			t.Fatalf("no file %s: %v", pattern, err)
		}
		for _, file := range files {
			if strings.HasPrefix(strings.TrimPrefix(file, root), "/.") {
				continue
			}
			if _, err := os.Stat(filepath.Join(filepath.Dir(file), "README.md")); err != nil {
				t.Error(err)
			}
		}
	}
	first, err := os.ReadFile(filepath.Join(root, "README.md"))
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(string(first), "\n")
	if len(lines) > 151 || !strings.Contains(strings.Join(lines[:10], " "), "one copy of each key") {
		t.Errorf("README.md: %d lines; at most 150, and the first ten say that there is one copy by default", len(lines))
	}
}

// readmes are all pages, the first one first.
func readmes(t *testing.T) (paths []string) {
	t.Helper()
	root := repository(t, ".")
	err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (entry.Name() == ".git" || entry.Name() == "node_modules"):
			return filepath.SkipDir
		case entry.Name() == "README.md" && filepath.Dir(path) == root:
			paths = slices.Insert(paths, 0, path)
		case filepath.Ext(path) == ".md":
			paths = append(paths, path)
		}
		return nil
	})
	if err != nil || len(paths) == 0 {
		t.Fatalf("no README found: %v", err)
	}
	return paths
}

// blocks are the fenced blocks of a language.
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

type shown struct{ line, output string }

func commandsOf(block string) (list []shown) {
	for line := range strings.Lines(block) {
		if command, ok := strings.CutPrefix(line, "$ "); ok {
			list = append(list, shown{line: strings.TrimSpace(command)})
		} else if len(list) > 0 {
			list[len(list)-1].output += line
		}
	}
	return list
}

// reader follows the READMEs in a folder like a fresh clone, with this test's binary
// as dht. What runs one test or one part of the checks does so in the repository; what
// runs them all would run this test again, and does nothing.
type reader struct {
	t       *testing.T
	folder  string
	env     []string
	ports   *strings.Replacer // the built-in file's ports by this test's
	up      *exec.Cmd
	upOut   string         // what it has printed until it was ready
	rest    sync.WaitGroup // for what it prints from then on
	cluster shown          // that is up
}

func newReader(t *testing.T) *reader {
	t.Helper()
	folder := t.TempDir()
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
	bin := filepath.Join(folder, "bin")
	must(os.Mkdir(bin, 0o700))
	must(os.Symlink(self, filepath.Join(bin, "dht")))
	root := repository(t, ".")
	realGo, err := exec.LookPath("go")
	must(err)
	must(os.WriteFile(filepath.Join(bin, "go"), []byte(`#!/bin/sh
[ "$1 $2" = "run ." ] && shift 2 && exec dht "$@"
[ "$*" = "test ./..." ] && exit 0
[ "$*" = "test -short ./..." ] && exit 0
cd '`+root+`' && exec '`+realGo+`' "$@"
`), 0o700))
	must(os.Mkdir(filepath.Join(folder, ".ci"), 0o700))
	must(os.WriteFile(filepath.Join(folder, ".ci", "run"), []byte(`#!/bin/sh
[ $# = 0 ] || exec '`+root+`/.ci/run' "$@"
`), 0o700))
	must(os.Symlink(repository(t, "Procfile"), filepath.Join(folder, "Procfile")))
	config, ports := clusterFiles(t, folder)
	r := &reader{t: t, folder: folder, ports: ports, env: append(os.Environ(),
		"PATH="+bin+string(os.PathListSeparator)+os.Getenv("PATH"),
		"XDG_DATA_HOME="+filepath.Join(folder, "data"),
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

// clusterFiles writes all of configs, on free ports, and returns the path of the built-in one.
func clusterFiles(t *testing.T, folder string) (path string, ports *strings.Replacer) {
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
		err = os.Mkdir(filepath.Join(folder, "configs"), 0o700)
	}
	for _, file := range files {
		copied := filepath.Join(folder, "configs", filepath.Base(file))
		err = errors.Join(err, os.WriteFile(copied, []byte(ports.Replace(contents(t, file))), 0o600))
	}
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Join(folder, "configs", "three.toml"), ports
}

func (r *reader) command(line string) *exec.Cmd {
	cmd := exec.Command("sh", "-c", r.ports.Replace(line))
	cmd.Dir, cmd.Env = r.folder, r.env
	return cmd
}

func (r *reader) run(line, want string) {
	r.t.Helper()
	if strings.HasSuffix(line, " up") {
		r.start(shown{line, want})
		return
	}
	out, err := r.command(line).CombinedOutput()
	if err != nil && !strings.Contains(string(out), "dht: ") {
		r.t.Errorf("$ %s: %v", line, err)
	}
	r.compare(line, string(out), want)
}

// start leaves the cluster running, in the place of another one, when it has said what the
// README shows of it: that it is ready.
func (r *reader) start(c shown) {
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

// resume starts the cluster that was up before another one, if there was any.
func (r *reader) resume(before shown) {
	if before.line != "" && before != r.cluster {
		r.start(before)
	}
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
		r.t.Errorf("dht up prints\n%s\nthe README shows\n%s", r.upOut, r.cluster.output)
	}
}

var (
	varying = regexp.MustCompile(`[0-9a-f]{8}-[0-9a-f-]{27}|[0-9a-f]{8}"|[0-9.]+( ?(%|µs|ms|s\b))?|[█▉▊▋▌▍▎▏]+`)
	blanks  = regexp.MustCompile(`[ \t]+`)
)

// compare holds output to what is shown, line by line.
func (r *reader) compare(line, got, want string) {
	r.t.Helper()
	normal := func(s string) []string {
		s = strings.ReplaceAll(s, "go run . ", "dht ")
		s = blanks.ReplaceAllString(varying.ReplaceAllString(s, "#"), " ")
		return strings.Split(strings.TrimSpace(strings.ReplaceAll(s, " \n", "\n")), "\n")
	}
	g, w := normal(got), normal(want)
	if len(g) != len(w) {
		r.t.Errorf("$ %s prints\n%s\nthe README shows\n%s", line, got, want)
		return
	}
	for i := range g {
		if trim(g[i]) != trim(w[i]) {
			r.t.Errorf("$ %s: line %d is\n%s\nthe README shows\n%s", line, i+1, g[i], w[i])
		}
	}
}

// trim drops a bar at the end: a small share has none.
func trim(s string) string { return strings.TrimRight(s, " #") }
