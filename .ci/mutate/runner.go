//go:build unix

package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// verdict is the outcome of trying a mutant.
type verdict string

const (
	caught    verdict = "caught"
	survived  verdict = "survived"  // no test notices it
	unreached verdict = "unreached" // no test gets to where it would matter
	undecided verdict = "undecided" // no test had noticed it when the budget ran out
)

// tally counts the verdicts of each directory.
type tally map[string]map[verdict]int

func (t tally) add(dir string, v verdict) {
	if t[dir] == nil {
		t[dir] = map[verdict]int{}
	}
	t[dir][v]++
}

func (t tally) print(out io.Writer) {
	for _, dir := range slices.Sorted(maps.Keys(t)) {
		n := t[dir]
		fmt.Fprintf(out, "%s: %d caught, %d survived, %d unreached, %d undecided\n",
			dir, n[caught], n[survived], n[unreached], n[undecided])
	}
}

// test is one test function.
type test struct {
	dir, name string
	took      time.Duration // without a mutant
}

// runner builds and runs tests.
type runner struct {
	options
	work    string    // has the overlay, and gets the test binaries
	mutants []*mutant // all, in the order of their IDs
	log     io.Writer
}

func (r *runner) binary(dir string) string {
	return filepath.Join(r.work, strings.ReplaceAll(dir, "/", "-")+".test")
}

// trace builds the tests of a package, and runs each alone to learn which mutants it reaches.
func (r *runner) trace(dir string) error {
	fmt.Fprintln(r.log, "tracing the tests of", dir)
	overlay := filepath.Join(r.work, overlayFile)
	if _, err := output("go", "test", "-c", "-vet=off", "-overlay", overlay, "-o", r.binary(dir), "./"+dir); err != nil {
		return err
	}
	if _, err := os.Stat(r.binary(dir)); err != nil {
		return nil // it has no tests
	}

	list := exec.Command(r.binary(dir), "-test.list", cmp.Or(r.run, "."))
	list.Dir = dir
	names, err := list.Output()
	if err != nil {
		return fmt.Errorf("list the tests of %s: %w", dir, err)
	}

	isBenchmark := func(name string) bool { return strings.HasPrefix(name, "Benchmark") }
	var mu sync.Mutex
	each(slices.DeleteFunc(strings.Fields(string(names)), isBenchmark), r.jobs, func(name string) {
		t := &test{dir: dir, name: name}
		reached, ok := r.traceTest(t)

		mu.Lock()
		defer mu.Unlock()
		if !ok {
			fmt.Fprintf(r.log, "  %s fails without a mutant, and does not count\n", name)
		}
		for _, m := range reached {
			if !slices.Contains(m.tests, t) { // child processes of a test trace too
				m.tests = append(m.tests, t)
			}
		}
	})
	return nil
}

// traceTest runs t without a mutant and sets its duration. It reports whether t has passed.
func (r *runner) traceTest(t *test) (reached []*mutant, ok bool) {
	file := r.binary(t.dir) + "." + t.name
	begun := time.Now()
	if os.WriteFile(file, nil, 0o600) != nil || !r.passes(t, 5*time.Minute, "MUTANT_TRACE="+file) {
		return nil, false
	}
	t.took = time.Since(begun)

	ids, err := os.ReadFile(file)
	for text := range strings.FieldsSeq(string(ids)) {
		id, _ := strconv.Atoi(text) // the switch writes only numbers
		reached = append(reached, r.mutants[id-1])
	}
	return reached, err == nil
}

// try runs the tests that reach a mutant until one fails or the budget is used up. Those of the mutant's own package
// come first, because they are the most likely to notice it, and within each group the quickest.
func (r *runner) try(m *mutant) verdict {
	if len(m.tests) == 0 {
		return unreached
	}
	distance := func(t *test) int {
		if t.dir == filepath.Dir(m.file) {
			return 0
		}
		return 1
	}
	slices.SortFunc(m.tests, func(a, b *test) int { return cmp.Or(distance(a)-distance(b), cmp.Compare(a.took, b.took)) })

	var spent time.Duration
	for _, t := range m.tests {
		if spent > r.budget {
			return undecided
		}
		if r.catches(t, m) {
			return caught
		}
		spent += t.took
	}
	return survived
}

// catches reports whether t fails with m, twice, because once may be chance.
func (r *runner) catches(t *test, m *mutant) bool {
	for range 2 {
		if r.passes(t, 5*t.took+2*time.Second, fmt.Sprint("MUTANT=", m.id)) {
			return false
		}
	}
	return true
}

// passes runs a test under limits on time and memory, because a mutant may loop or allocate for ever.
func (r *runner) passes(t *test, limit time.Duration, env string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	tmp, err := os.MkdirTemp(r.work, "t")
	if err != nil {
		panic(err) // any verdict would be false
	}
	defer os.RemoveAll(tmp)

	cmd := exec.CommandContext(ctx, "sh", "-c", `ulimit -v 8000000; exec "$@"`, "sh", r.binary(t.dir),
		"-test.run", "^"+t.name+"$", "-test.failfast", fmt.Sprint("-test.short=", !r.long))
	cmd.Dir = t.dir
	cmd.Env = append(os.Environ(), env, "TMPDIR="+tmp)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	return cmd.Run() == nil
}

// output runs a program, and returns what it has printed.
func output(name string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.Command(name, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w\n%s", name, args[0], err, &stderr)
	}
	return string(out), nil
}
