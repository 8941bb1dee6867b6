//go:build unix

package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"text/tabwriter"
)

// run is one execution of a package's tests.
type run struct {
	pkg             string
	stalled, failed bool
	output          string // of -test.v
}

// testID names a top-level test. An empty name stands for a failure outside any test's result, such as a timeout.
type testID struct{ pkg, name string }

// count is the results of a test or a package.
type count struct {
	runs, failures int
	message        string // of the first failure
	stalled        bool   // that failure was under .ci/stall
}

func (c *count) add(failed bool, message string, stalled bool) {
	c.runs++
	if !failed {
		return
	}

	c.failures++
	if c.failures == 1 {
		c.message = message
		c.stalled = stalled
	}
}

// tally counts results. Its method add is safe for concurrent use.
type tally struct {
	options options

	mu       sync.Mutex
	packages map[string]count
	tests    map[testID]count
}

func newTally(o options) *tally {
	return &tally{options: o, packages: map[string]count{}, tests: map[testID]count{}}
}

var (
	resultLine = regexp.MustCompile(`(?m)^--- (PASS|FAIL): (\w+) `)
	// headerLine precedes the messages of a test, which may be interleaved with those of others.
	headerLine  = regexp.MustCompile(`^=== \w+ +(\w+)`)
	messageLine = regexp.MustCompile(`^\s+\w+\.go:\d+: `)
	crashLine   = regexp.MustCompile(`(?m)^(panic|fatal error): .*`)
)

func (t *tally) add(r run) {
	t.mu.Lock()
	defer t.mu.Unlock()

	addTest := func(name string, failed bool, message string) {
		id := testID{r.pkg, name}
		c := t.tests[id]
		c.add(failed, message, r.stalled)
		t.tests[id] = c
	}

	crash := crashLine.FindString(r.output)
	messages := firstMessages(r.output)
	isExplained := false
	for _, result := range resultLine.FindAllStringSubmatch(r.output, -1) {
		failed := result[1] == "FAIL"
		isExplained = isExplained || failed
		addTest(result[2], failed, cmp.Or(messages[result[2]], crash))
	}
	if r.failed && !isExplained {
		lines := strings.Split(strings.TrimSpace(r.output), "\n")
		addTest("", true, cmp.Or(crash, lines[len(lines)-1]))
	}

	c := t.packages[r.pkg]
	c.add(r.failed, "", r.stalled)
	t.packages[r.pkg] = c
}

// firstMessages returns the first line that each top-level test, or one of its subtests, has logged.
func firstMessages(output string) map[string]string {
	messages := map[string]string{}
	current := ""
	for line := range strings.Lines(output) {
		if header := headerLine.FindStringSubmatch(line); header != nil {
			current = header[1]
		} else if messageLine.MatchString(line) && messages[current] == "" {
			messages[current] = strings.TrimSpace(line)
		}
	}
	return messages
}

// print writes a table of the packages, and one of the tests that have failed.
func (t *tally) print(w io.Writer) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "PACKAGE\tFAILURES\tRUNS")
	for _, pkg := range slices.Sorted(maps.Keys(t.packages)) {
		fmt.Fprintf(table, "%s\t%d\t%d\n", pkg, t.packages[pkg].failures, t.packages[pkg].runs)
	}

	for i, id := range t.failedTests() {
		if i == 0 {
			fmt.Fprintln(table, "\nTEST\tFAILURES\tRUNS\tFIRST MESSAGE\tREPEAT WITH")
		}
		c := t.tests[id]
		if id.name == "" {
			c.runs = t.packages[id.pkg].runs
		}
		fmt.Fprintf(table, "%s\t%d\t%d\t%.100s\t%s\n", cmp.Or(id.name, id.pkg), c.failures, c.runs,
			strings.ReplaceAll(c.message, "\t", " "), t.command(id, c))
	}
	return table.Flush()
}

// failedTests returns the tests that have failed, the most frequent first.
func (t *tally) failedTests() []testID {
	ids := slices.DeleteFunc(slices.Collect(maps.Keys(t.tests)), func(id testID) bool { return t.tests[id].failures == 0 })
	slices.SortFunc(ids, func(a, b testID) int {
		return cmp.Or(t.tests[b].failures-t.tests[a].failures, cmp.Compare(a.pkg, b.pkg), cmp.Compare(a.name, b.name))
	})
	return ids
}

// command returns a command that runs a test as often as it has run here, as at its first failure.
func (t *tally) command(id testID, c count) string {
	words := []string{"go test -failfast -count", fmt.Sprint(c.runs)}
	if t.options.short {
		words = append(words, "-short")
	}
	if t.options.race {
		words = append(words, "-race")
	}
	if c.stalled {
		words = append(words, `-exec "$PWD/.ci/stall"`)
	}
	if id.name != "" {
		words = append(words, "-run '^"+id.name+"$'")
	}
	return strings.Join(append(words, id.pkg), " ")
}

// err returns an error if a test has failed, or none has run.
func (t *tally) err() error {
	switch {
	case len(t.tests) == 0:
		return errors.New("no test has run: check -run, or pass -short=false")
	case len(t.failedTests()) > 0:
		return errors.New("some tests have failed")
	}
	return nil
}
