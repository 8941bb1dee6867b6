package sim_test

import (
	"io"
	"sync/atomic"
	"testing"

	"dht/nodes/nodetest/sim"
)

// TestSimulation_Past checks states that are computed from the nodes' histories.
func TestSimulation_Past(t *testing.T) { simulatePast(t, sim.RunPast) }

// In the first run a key advances to an intent, past a transaction on the keys of its owner alone. In the second such
// an intent is stored again much later.
func TestSimulation_PastHardSeeds(t *testing.T) {
	for _, seed := range []uint64{864, 1787} {
		if fault := faultOf(sim.RunPast(seed, nil), nil); fault != "" {
			t.Errorf("seed %d: %s", seed, fault)
		}
	}
}

func TestSimulation_PastThinned(t *testing.T) { simulatePast(t, sim.RunPastThinned) }

func TestSimulation_PastClocks(t *testing.T) { simulatePast(t, sim.RunPastClocks) }

func TestSimulation_PastTrueTime(t *testing.T) { simulatePast(t, sim.RunPastTrueTime) }

func simulatePast(t *testing.T, run func(seed uint64, trace io.Writer) sim.Result) {
	var runs, values atomic.Int64
	simulate(t, func(seed uint64, trace io.Writer) sim.Result {
		r := run(seed, trace)
		runs.Add(1)
		values.Add(int64(r.PastValues))
		return r
	})
	t.Logf("%d past values were checked", values.Load())
	if runs.Load() >= 20 && values.Load() < 100*runs.Load() { // a run queries about 230
		t.Errorf("only %d past values could be determined in %d runs", values.Load(), runs.Load())
	}
}
