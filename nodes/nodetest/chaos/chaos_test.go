//go:build unix

package chaos_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/nodetest/sim"
)

// TestChaos disturbs nodes and sets their clocks while clients use them. DHT_CLOCK_CHAOS makes this test alone longer.
// What clients were answered one copy of each key could have answered,
// and soon after the last fault all copies are alike.
func TestChaos(t *testing.T) {
	t.Parallel()
	lasting := duration(t, "DHT_CLOCK_CHAOS", length(t))
	c := newClusterWithClocks(t, 3)
	l := newLoad(t)
	l.run(c.doors(), c.awaitRecovery, func() []fault { return c.disturb(l.begun, lasting) })
}

// length is how long a test disturbs the nodes.
func length(t *testing.T) time.Duration {
	needs.Time(t)
	return duration(t, "DHT_CHAOS", 15*time.Second)
}

// duration is what an environment variable says, or else the usual one.
func duration(t *testing.T, name string, usual time.Duration) time.Duration {
	text := os.Getenv(name)
	if text == "" {
		return usual
	}
	lasting, err := time.ParseDuration(text)
	if err != nil {
		t.Fatal(err)
	}
	return lasting
}

// run lets clients use a cluster while something happens to it, then waits until it has recovered, and judges.
func (l *load) run(d doors, awaitRecovery func(), happen func() []fault) {
	askers := l.askers(d)
	var wait sync.WaitGroup
	all := func(do func(*asker)) {
		for _, a := range askers {
			wait.Go(func() { do(a) })
		}
	}
	all(func(a *asker) { a.each(sim.Put) })
	wait.Wait()
	ctx, stop := context.WithCancel(l.t.Context())
	all(func(a *asker) { a.run(ctx) })
	faults := happen()
	stop()
	wait.Wait()

	awaitRecovery()
	all((*asker).look)
	wait.Wait()
	all(func(a *asker) { a.each(sim.Get) })
	wait.Wait()
	l.report(faults)
	l.judge()
}

// judge wants that one copy of each key could have answered so.
func (l *load) judge() {
	path := filepath.Join(l.t.ArtifactDir(), "why")
	why, err := os.Create(path)
	if err != nil {
		l.t.Fatal(err)
	}
	defer why.Close()
	if verdict := sim.Judge(l.history, why); verdict != porcupine.Ok {
		l.t.Errorf("the history is %s, see %s (-artifacts keeps it)", verdict, path)
	}
}

// report says what happened, and how long after the last fault outcomes were unknown.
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
	l.t.Logf("%d faults, %d operations on %d keys; refused without effect: %v; unknown: %d, of which were asked %v",
		len(faults), len(l.history), len(l.keys), refused, len(l.unknown), after)
}

// sinceFault says when something was asked.
func sinceFault(faults []fault, o *sim.Operation) string {
	least := time.Duration(o.Call) // since the nodes have started
	for _, f := range faults {
		switch since := time.Duration(o.Call) - f.to; {
		case since > 0:
			least = min(least, since)
		case time.Duration(o.Return) > f.from:
			return "during a fault"
		}
	}
	return fmt.Sprintf("%ds after one", least/time.Second)
}
