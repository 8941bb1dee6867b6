// Package needs gives tests what they need of the machine: other programs, time, speed, and free ports.
//
// # Virtual time
//
// Under testing/synctest the clock advances only when every goroutine is blocked, so a test can assert a duration on a
// busy machine.
//
//   - Nodes in memory and net.Pipe need only synctest.Test.
//   - NATS needs [VirtualTime], a server with DontListen, and nats.InProcessServer; see
//     client/cli/host/hosttest/timing_test.go. JetStream also needs ats.Register outside the bubble.
//   - A computation is limited by a count of steps, or by [CPUTime].
//   - Sockets and broker.Open need real time. To show that a timeout is not awaited, set it to an hour.
//
// nats.go pools timers globally, so nothing else in the process may use NATS during [VirtualTime]. That excludes
// parallel tests, and package client, whose tests run beside a cluster.
package needs

import (
	"flag"
	"os"
	"os/exec"
	"runtime"
	"strconv"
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
	if testing.Short() || !chosen() && os.Getenv("DHT_NEED_PROGRAMS") == "" {
		t.Skip("takes long: go test -run . runs it")
	}
}

// Speed marks a test that computes for seconds, or moves many megabytes. The race detector makes such a test ten
// times slower, and so it starves the tests beside it: there it is skipped unless tests are chosen by name.
// .ci/run runs it without the detector.
func Speed(t T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	if race && !chosen() {
		t.Skip("takes long under the race detector: go test -race -run . runs it")
	}
}

// Many is n, or a fifth of it under the race detector and in the short tests. It is for a busy test that finds most of
// its faults at a smaller size, too. .ci/run also runs that test at its full size.
func Many(n int) int {
	if race || testing.Short() {
		return max(1, n/5)
	}
	return n
}

// Overlap lets more parallel tests run at once than a small machine has processors, because most of them wait for
// timers. TestMain calls it; -parallel still has the last word.
func Overlap() {
	most := 8
	if race {
		most = 3 // more nodes than that would not answer in time
	}
	if err := flag.Set("test.parallel", strconv.Itoa(max(most, runtime.GOMAXPROCS(0)))); err != nil {
		panic(err)
	}
}

// chosen reports whether -run names the tests.
func chosen() bool { return flag.Lookup("test.run").Value.String() != "" }
