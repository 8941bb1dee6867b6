//go:build unix

// Command stress repeats tests, to find those that fail only now and then.
//
//	go run ./.ci/stress -for 10m ./nodes/redis ./client
//	go run ./.ci/stress -for 2m -short=false -run TestRun_ ./client/cli
//	go run ./.ci/stress -for 5m -race -j 2 ./nodes/redis
//
// It builds each test binary once, and runs several copies at a time, every second one under .ci/stall. The packages
// take turns until the time is up, and each runs at least once. It retries nothing: every failure is counted, and the
// exit status is 1 if there was any. The output of each failed run is kept in a file, whose name is printed at once.
package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// options are the flags.
type options struct {
	duration time.Duration
	copies   int
	short    bool
	race     bool
	run      string
}

// binary is the compiled tests of one package.
type binary struct {
	pkg  string // as in ./client
	path string
}

func main() {
	var o options
	flag.DurationVar(&o.duration, "for", 10*time.Minute, "start no further run after this `time`")
	flag.IntVar(&o.copies, "j", 4, "processes at once")
	flag.BoolVar(&o.short, "short", true, "run only the short tests")
	flag.BoolVar(&o.race, "race", false, "use the race detector, whose slowness leads to other orders of events")
	flag.StringVar(&o.run, "run", "", "run only the tests that match this `pattern`")
	flag.Parse()

	if err := stress(o, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "stress:", err)
		os.Exit(1)
	}
}

func stress(o options, patterns []string) error {
	dir, err := os.MkdirTemp("", "stress-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	binaries, err := build(dir, o.race, patterns)
	if err != nil {
		return err
	}

	results := newTally(o)
	repeat(o, binaries, results)
	return errors.Join(results.print(os.Stdout), results.err())
}

// build compiles the tests of the packages that match patterns, or of all, into dir.
func build(dir string, race bool, patterns []string) (binaries []binary, _ error) {
	if len(patterns) == 0 {
		patterns = []string{"./..."}
	}
	const withTests = `{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}`
	list := exec.Command("go", append([]string{"list", "-f", withTests}, patterns...)...)
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("list the packages: %w", err)
	}

	for i, importPath := range strings.Fields(string(out)) {
		b := binary{pkg: "." + strings.TrimPrefix(importPath, "dht"), path: filepath.Join(dir, strconv.Itoa(i)+".test")}
		compile := exec.Command("go", "test", "-vet=off", fmt.Sprint("-race=", race), "-c", "-o", b.path, b.pkg)
		if race {
			compile.Env = append(os.Environ(), "CGO_ENABLED=1")
		}
		if out, err := compile.CombinedOutput(); err != nil {
			return nil, fmt.Errorf("build the tests of %s: %w\n%s", b.pkg, err, out)
		}
		binaries = append(binaries, b)
	}

	if len(binaries) == 0 {
		return nil, fmt.Errorf("no package with tests matches %s", strings.Join(patterns, " "))
	}
	return binaries, nil
}

// repeat runs the binaries in turn until the time is up.
func repeat(o options, binaries []binary, results *tally) {
	deadline := time.Now().Add(o.duration)
	var started atomic.Int64
	var workers sync.WaitGroup
	for worker := range max(1, o.copies) {
		workers.Go(func() {
			for {
				turn := int(started.Add(1) - 1)
				if turn >= len(binaries) && time.Now().After(deadline) {
					return
				}

				r := runOnce(o, binaries[turn%len(binaries)], worker%2 == 1)
				results.add(r)
				if r.failed {
					keepOutput(r)
				}
			}
		})
	}
	workers.Wait()
}

// runOnce runs a binary in its package's directory, as go test does.
func runOnce(o options, b binary, stalled bool) run {
	args := []string{b.path, "-test.v", "-test.timeout=30m", fmt.Sprint("-test.short=", o.short), "-test.run=" + o.run}
	if stalled {
		stall, _ := filepath.Abs(".ci/stall") // if that fails, so does the run
		args = append([]string{stall}, args...)
		// A stalled process runs for a seventh of the time. If eight long tests share that, their nodes cannot answer
		// within the default timeout of a write; see needs.Overlap.
		if !o.short {
			args = append(args, "-test.parallel=3")
		}
	}

	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir = b.pkg
	cmd.WaitDelay = time.Second // a process that a test has left behind may hold the output open
	out, err := cmd.CombinedOutput()
	failed := err != nil && !errors.Is(err, exec.ErrWaitDelay)
	return run{pkg: b.pkg, stalled: stalled, failed: failed, output: cmp.Or(string(out), fmt.Sprint(err))}
}

// keepOutput saves the output of a failed run, because a rare failure may not come again.
func keepOutput(r run) {
	file, err := os.CreateTemp("", "stress-"+filepath.Base(r.pkg)+"-*.log")
	if err == nil {
		_, err = file.WriteString(r.output)
		err = errors.Join(err, file.Close())
	}
	if err != nil {
		fmt.Fprintf(os.Stderr, "stress: %s failed, and its output is lost: %v\n", r.pkg, err)
		return
	}
	fmt.Printf("%s failed (stalled: %t): see %s\n", r.pkg, r.stalled, file.Name())
}
