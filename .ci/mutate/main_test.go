//go:build unix

package main

import (
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"
	"testing/fstest"
	"time"
)

const doorSource = `package door

type Door struct{ Opened, Refused int }

func (d *Door) Open(hasKey, isDay bool) bool {
	if hasKey && isDay {
		d.Opened++
		return true
	}
	d.Refused++
	return false
}
`

// doorTest never tries a key at night, and does not look at the refusals.
const doorTest = `package door

import "testing"

func TestOpen(t *testing.T) {
	var d Door
	if !d.Open(true, true) || d.Open(false, true) || d.Opened != 1 {
		t.Fail()
	}
}

func TestBroken(t *testing.T) {
	new(Door).Open(true, false)
	t.Fail()
}
`

func TestRun(t *testing.T) {
	t.Chdir(t.TempDir())
	module := fstest.MapFS{
		"go.mod":            {Data: []byte("module house\n\ngo 1.24\n")},
		"door/door.go":      {Data: []byte(strings.Replace(doorSource, "\td.Refused++\n", "", 1))},
		"door/door_test.go": {Data: []byte(doorTest)},
		"list.txt":          {Data: []byte("door/door.go:99: undecided: `d.Opened++` is skipped\ndoor: 1 caught\n")},
	}
	if err := os.CopyFS(".", module); err != nil {
		t.Fatal(err)
	}
	commit := "git init -q && git add . && git -c user.name=t -c user.email=t@example.org commit -qm first"
	if out, err := exec.Command("sh", "-c", commit).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if err := os.WriteFile("door/door.go", []byte(doorSource), 0o600); err != nil {
		t.Fatal(err)
	}

	const survivor = "door/door.go:10: survived: `d.Refused++` is skipped\n"
	tests := []struct {
		name    string
		options options
		want    string
	}{
		{"all", options{}, survivor + "door/door.go:6: unreached: `isDay` is always true\n" +
			"door: 3 caught, 1 survived, 1 unreached, 0 undecided\n"},
		{"since", options{since: "HEAD"}, survivor + "door: 0 caught, 1 survived, 0 unreached, 0 undecided\n"},
		{"run", options{run: "^TestBroken$", since: "HEAD"}, "door/door.go:10: unreached: `d.Refused++` is skipped\n" +
			"door: 0 caught, 0 survived, 1 unreached, 0 undecided\n"},
		{"only", options{only: "list.txt"}, "door: 1 caught, 0 survived, 0 unreached, 0 undecided\n"},
	}
	for _, test := range tests {
		o := test.options
		o.targets = []string{"door"}
		o.budget = time.Hour
		o.jobs = 1

		var out strings.Builder
		if err := run(o, &out, io.Discard); err != nil || out.String() != test.want {
			t.Errorf("%s: got the error %v and\n%swant\n%s", test.name, err, &out, test.want)
		}
	}

	if source, _ := os.ReadFile("door/door.go"); string(source) != doorSource {
		t.Errorf("the source was changed to\n%s", source)
	}
}

const timerSource = `package timer

import (
	"cmp"
	"time"
)

var due time.Time

func set(d time.Duration) error {
	due = time.Time{}.Add(d)
	return nil
}

func Start(d time.Duration) error {
	if err := set(max(cmp.Or(d, time.Hour), 1)); err != nil {
		return err
	}
	return nil
}
`

// timerTest passes no negative duration.
const timerTest = `package timer

import (
	"testing"
	"time"
)

func TestStart(t *testing.T) {
	if Start(0) != nil || due.Sub(time.Time{}) != time.Hour || Start(time.Minute) != nil {
		t.Fail()
	}
}
`

func TestRun_Calls(t *testing.T) {
	t.Chdir(t.TempDir())
	module := fstest.MapFS{
		"go.mod":              {Data: []byte("module house\n\ngo 1.24\n")},
		"timer/timer.go":      {Data: []byte(timerSource)},
		"timer/timer_test.go": {Data: []byte(timerTest)},
	}
	if err := os.CopyFS(".", module); err != nil {
		t.Fatal(err)
	}

	for match, want := range map[string]string{
		"is not called": "timer: 1 caught, 0 survived, 0 unreached, 0 undecided\n",
		"gets 0":        "timer: 2 caught, 0 survived, 0 unreached, 0 undecided\n",
		"is always": "timer/timer.go:16: unreached: `max(cmp.Or(d, time.Hour), 1)` is always `cmp.Or(d, time.Hour)`\n" +
			"timer/timer.go:16: survived: `cmp.Or(d, time.Hour)` is always `time.Hour`\n" +
			"timer: 2 caught, 1 survived, 1 unreached, 0 undecided\n",
	} {
		var out strings.Builder
		o := options{targets: []string{"timer"}, match: match, budget: time.Hour, jobs: 1}
		if err := run(o, &out, io.Discard); err != nil || out.String() != want {
			t.Errorf("%s: got the error %v and\n%swant\n%s", match, err, &out, want)
		}
	}
}
