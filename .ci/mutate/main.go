//go:build unix

// Command mutate breaks one line at a time, and lists the lines whose breaking no test notices.
//
//	.ci/mutate/run -tests nodes/coordinator,nodes/nodetest/sim nodes/paxos >survivors.txt
//	.ci/mutate/run -only survivors.txt nodes/paxos    # again, after adding tests
//	.ci/mutate/run -since main nodes/paxos            # only the lines added since
//
// A mutant is one of these changes:
//
//   - A condition, or one term of ||, is never true.
//   - One term of && is always true.
//   - A call, or an assignment to a field or an element, is skipped.
//   - The function in "if err := f(); …" is not called.
//   - A call of max, min, cmp.Or or times.Later is always one of its arguments.
//   - A call gets 0 for a duration.
//
// Plain err != nil, locks and logging are not mutated.
//
// All mutants are compiled into one build of each package's tests, through an overlay, so the tree is not changed. Each
// test first runs alone, which shows the mutants that would change something in it. A mutant then meets only those
// tests, the quickest first, until one fails or the budget is used up. A hang counts as caught, so a starved machine
// flatters the result.
//
// A mutant of code that deletes files may delete other files than it should. Mutate only code whose tests use
// temporary directories.
package main

import (
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

// options are the flags and arguments.
type options struct {
	targets []string // directories and files
	tests   []string // further directories whose tests count
	since   string
	only    string
	match   string
	run     string
	long    bool
	sample  int
	seed    uint64
	budget  time.Duration
	jobs    int
}

func main() {
	var o options
	flag.StringVar(&o.since, "since", "", "only lines that were added after this `commit`, in files that git knows")
	flag.StringVar(&o.only, "only", "", "only the mutants that an earlier run has listed in this `file`")
	flag.StringVar(&o.match, "match", "", "only the mutants whose description matches this `regexp`")
	tests := flag.String("tests", "", "further `packages` whose tests count, separated by commas")
	flag.StringVar(&o.run, "run", "", "only the tests whose names match this `regexp`")
	flag.BoolVar(&o.long, "long", false, "run the tests without -short")
	flag.IntVar(&o.sample, "sample", 0, "try only this many mutants, drawn at random")
	flag.Uint64Var(&o.seed, "seed", 1, "of that draw")
	flag.DurationVar(&o.budget, "budget", 10*time.Second, "test time for one mutant")
	flag.IntVar(&o.jobs, "j", 3, "processes at once")
	flag.Parse()
	o.targets = flag.Args()
	o.tests = strings.FieldsFunc(*tests, func(r rune) bool { return r == ',' })

	if len(o.targets) == 0 {
		flag.Usage()
		os.Exit(2)
	}
	if err := run(o, os.Stdout, os.Stderr); err != nil {
		fmt.Fprintln(os.Stderr, "mutate:", err)
		os.Exit(1)
	}
}

// run tries the mutants in the module of the working directory. It lists those that are not caught on out, followed by
// the counts of each package, and reports its progress on log.
func run(o options, out, log io.Writer) error {
	work, err := os.MkdirTemp("", "mutate")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)

	all, err := writeOverlay(o, work)
	if err != nil {
		return err
	}
	chosen, err := choose(o, all)
	if err != nil {
		return err
	}

	r := &runner{options: o, work: work, mutants: all, log: log}
	for _, dir := range testedDirs(o, chosen) {
		if err := r.trace(dir); err != nil {
			return err
		}
	}

	var mu sync.Mutex
	counts := tally{}
	each(chosen, o.jobs, func(m *mutant) {
		v := r.try(m)

		mu.Lock()
		defer mu.Unlock()
		counts.add(filepath.Dir(m.file), v)
		if v != caught {
			fmt.Fprintf(out, "%s:%d: %s: %s\n", m.file, m.line, v, m.change)
		}
	})
	counts.print(out)
	return nil
}

// choose applies -match, -only and -sample.
func choose(o options, all []*mutant) ([]*mutant, error) {
	pattern, err := regexp.Compile(o.match)
	if err != nil {
		return nil, fmt.Errorf("-match: %w", err)
	}
	chosen := slices.DeleteFunc(slices.Clone(all), func(m *mutant) bool { return !pattern.MatchString(m.change) })

	if o.only != "" {
		list, err := os.ReadFile(o.only)
		if err != nil {
			return nil, err
		}
		listed := parseList(string(list))
		chosen = slices.DeleteFunc(chosen, func(m *mutant) bool { return !listed[[2]string{m.file, m.change}] })
	}

	if o.sample > 0 && o.sample < len(chosen) {
		rand.New(rand.NewPCG(o.seed, 0)).Shuffle(len(chosen), func(i, j int) { chosen[i], chosen[j] = chosen[j], chosen[i] })
		chosen = chosen[:o.sample]
		slices.SortFunc(chosen, func(a, b *mutant) int { return a.id - b.id })
	}
	return chosen, nil
}

// parseList returns the file and the change of each mutant in the output of a run. It ignores the line numbers, which
// later edits shift.
func parseList(output string) map[[2]string]bool {
	listed := map[[2]string]bool{}
	for line := range strings.Lines(output) {
		if fields := strings.SplitN(strings.TrimSpace(line), ":", 4); len(fields) == 4 {
			listed[[2]string{fields[0], strings.TrimSpace(fields[3])}] = true
		}
	}
	return listed
}

// testedDirs returns the directories whose tests count: those of the mutants, and those of -tests.
func testedDirs(o options, mutants []*mutant) (dirs []string) {
	for _, m := range mutants {
		dirs = append(dirs, filepath.Dir(m.file))
	}
	for _, dir := range o.tests {
		dirs = append(dirs, filepath.Clean(dir))
	}
	slices.Sort(dirs)
	return slices.Compact(dirs)
}

// each calls f for every element of list, on up to jobs goroutines.
func each[T any](list []T, jobs int, f func(T)) {
	var running sync.WaitGroup
	slots := make(chan struct{}, jobs)
	for _, v := range list {
		slots <- struct{}{}
		running.Go(func() {
			f(v)
			<-slots
		})
	}
	running.Wait()
}
