//go:build unix

package main

import (
	"strings"
	"testing"
)

func TestTally(t *testing.T) {
	const passed = "=== RUN   TestA\n--- PASS: TestA (0.00s)\n=== RUN   TestB\n--- PASS: TestB (0.00s)\nPASS\n"
	const failed = `=== RUN   TestA
    a_test.go:5: only a log
=== NAME  TestB/case
    b_test.go:9: got 1, want 2
    b_test.go:10: a later message
--- PASS: TestA (0.00s)
--- FAIL: TestB (0.00s)
    --- FAIL: TestB/case (0.00s)
FAIL
`
	results := newTally(options{short: true})
	if results.err() == nil {
		t.Error("it is no error that no test has run")
	}
	results.add(run{pkg: "./p", output: passed})
	if err := results.err(); err != nil {
		t.Error(err)
	}

	results.add(run{pkg: "./p", output: failed, failed: true, stalled: true})
	results.add(run{pkg: "./p", output: "=== RUN   TestA\npanic: test timed out\n\tmore\n", failed: true})
	var out strings.Builder
	if err := results.print(&out); err != nil || results.err() == nil {
		t.Errorf("print returns %v, and err %v; want nil and an error", err, results.err())
	}

	const want = `PACKAGE FAILURES RUNS ./p 2 3 TEST FAILURES RUNS FIRST MESSAGE REPEAT WITH ` +
		`./p 1 3 panic: test timed out go test -failfast -count 3 -short ./p ` +
		`TestB 1 2 b_test.go:9: got 1, want 2 go test -failfast -count 2 -short -exec "$PWD/.ci/stall" -run '^TestB$' ./p`
	if got := strings.Join(strings.Fields(out.String()), " "); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestTally_RepeatsWithTheRaceDetector(t *testing.T) {
	got := newTally(options{race: true}).command(testID{"./p", "TestA"}, count{runs: 2})
	if want := "go test -failfast -count 2 -race -run '^TestA$' ./p"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
