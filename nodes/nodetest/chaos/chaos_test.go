//go:build unix

package chaos_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/nodetest/sim"
)

// TestChaos injects faults and changes clocks under load. The history must be linearizable, and all copies must
// converge soon after the last fault. DHT_CLOCK_CHAOS sets the duration of this test alone.
func TestChaos(t *testing.T) {
	t.Parallel()
	runTime := envDuration(t, "DHT_CLOCK_CHAOS", testDuration(t))
	c := newClusterWithClocks(t, 3)
	l := newLoad(t)
	l.run(c.endpoints(), c.awaitRecovery, func() []fault { return c.disturb(l.begun, runTime) })
}

// testDuration returns how long a test injects faults.
func testDuration(t *testing.T) time.Duration {
	needs.Time(t)
	return envDuration(t, "DHT_CHAOS", 15*time.Second)
}

// envDuration returns the duration in an environment variable, or fallback if it is not set.
func envDuration(t *testing.T, name string, fallback time.Duration) time.Duration {
	text := os.Getenv(name)
	if text == "" {
		return fallback
	}
	runTime, err := time.ParseDuration(text)
	if err != nil {
		t.Fatal(err)
	}
	return runTime
}

// run applies load to a cluster while inject causes faults. It then waits for recovery and checks the history.
func (l *load) run(d endpoints, awaitRecovery func(), inject func() []fault) {
	workers := l.workers(d)
	var wait sync.WaitGroup
	all := func(do func(*worker)) {
		for _, a := range workers {
			wait.Go(func() { do(a) })
		}
	}
	all(func(a *worker) { a.forColdKeys(sim.Put) })
	wait.Wait()
	ctx, stop := context.WithCancel(l.t.Context())
	all(func(a *worker) { a.run(ctx) })
	faults := inject()
	stop()
	wait.Wait()

	awaitRecovery()
	all((*worker).readAll)
	wait.Wait()
	all(func(a *worker) { a.forColdKeys(sim.Get) })
	wait.Wait()
	l.report(faults)
	l.checkHistory()
}

// checkHistory checks that the history is linearizable.
func (l *load) checkHistory() {
	var details strings.Builder
	result := sim.Judge(l.history, &details)
	if result == porcupine.Ok {
		return
	}

	path := filepath.Join(l.t.ArtifactDir(), "why")
	if err := os.WriteFile(path, []byte(details.String()), 0o600); err != nil {
		l.t.Error(err)
	}

	// CI keeps only the log, so that gets the operations around the first one that does not fit.
	const excerpt = 1500
	fitting, rest, _ := strings.Cut(details.String(), sim.MisfitsHeading)
	l.t.Errorf("the history is %s, see %s (-artifacts keeps it):\n…%s%s%.*s…", result, path,
		fitting[max(0, len(fitting)-excerpt):], sim.MisfitsHeading, excerpt, rest)
}

// report logs the faults, and how long after a fault the operations with unknown outcomes were sent.
func (l *load) report(faults []fault) {
	details, err := os.Create(filepath.Join(l.t.ArtifactDir(), "unknown"))
	if err != nil {
		l.t.Fatal(err)
	}
	defer details.Close()
	for _, f := range faults {
		l.t.Logf("%8v … %8v  %s", f.from.Round(time.Millisecond), f.to.Round(time.Millisecond), f.what)
	}
	after := map[string]int{}
	for _, o := range l.unknown {
		since := sinceFault(faults, &o.Operation)
		after[since]++
		fmt.Fprintf(details, "%s: %v: %v\n", since, o, o.why)
	}
	refused := map[events.Code]int{}
	for _, o := range l.refused {
		refused[events.CodeOf(o.why)]++
	}
	l.t.Logf("%d faults, %d operations on %d keys; refused without effect: %v; unknown: %d, sent %v",
		len(faults), len(l.history), len(l.keys), refused, len(l.unknown), after)
}

// sinceFault describes when an operation was sent, relative to the faults.
func sinceFault(faults []fault, o *sim.Operation) string {
	shortestGap := time.Duration(o.Call) // since the start of the load
	for _, f := range faults {
		switch since := time.Duration(o.Call) - f.to; {
		case since > 0:
			shortestGap = min(shortestGap, since)
		case time.Duration(o.Return) > f.from:
			return "during a fault"
		}
	}
	return fmt.Sprintf("%ds after a fault", shortestGap/time.Second)
}
