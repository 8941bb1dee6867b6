// Package needs gives tests what they need of the machine: other programs, time, and free ports.
package needs

import (
	"flag"
	"os"
	"os/exec"
	"testing"
)

// T is a test, or a script of one.
type T interface {
	Skip(args ...any)
	Fatal(args ...any)
}

// Programs skips a test where one of the programs is not installed, and names it. Where DHT_NEED_PROGRAMS is set, as in
// .ci/run, the test fails instead. Short tests do without other programs.
func Programs(t T, names ...string) {
	if testing.Short() {
		t.Skip("needs other programs:", names)
	}
	for _, name := range names {
		if _, err := exec.LookPath(name); err == nil {
			continue
		}
		if os.Getenv("DHT_NEED_PROGRAMS") != "" {
			t.Fatal("not installed:", name)
		}
		t.Skip("not installed:", name)
	}
}

// Time skips a long test unless tests are chosen by name, as by -run . for all. So a plain go test ends in a few
// minutes. In .ci/run it always runs.
func Time(t T) {
	chosen := flag.Lookup("test.run").Value.String() != ""
	if testing.Short() || !chosen && os.Getenv("DHT_NEED_PROGRAMS") == "" {
		t.Skip("takes long: go test -run . runs it")
	}
}
