package sim_test

import (
	"errors"
	"io"
	"sync/atomic"
	"testing"

	"dht/events"
	"dht/nodes/history"
	"dht/nodes/history/replay"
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
	if fault := faultOf(sim.RunPastTrueTime(1041416, nil), nil); fault != "" {
		t.Errorf("true time, seed 1041416: %s", fault)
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

// A node stores a key and deletes it, and crashes before it marks either. The key may have existed at any time between.
func TestScenario_WriteAndDeleteBeforeCrash(t *testing.T) {
	const at = 1_000_000
	unmarked := history.Interval{Earliest: at - 10_000, Latest: at + 60_000}
	key := []byte("k")
	lines := []history.Line{
		{Interval: unmarked, Size: 1, Key: key, Value: []byte("v"), Version: events.Version{1}},
		{Interval: unmarked, Key: key, Deleted: true, Version: events.Version{2}},
	}
	m := events.Cluster{Name: "test", Epoch: 1, Copies: 1, Nodes: []events.Member{{Name: "a", Rule: "otherwise"}}}
	cluster := replay.Cluster{Nodes: []string{"a"}, Query: func(string, history.Query) (history.Page, error) {
		return history.Page{Since: 1, Maps: []history.Layout{{Maps: []events.Cluster{m}}}, Lines: lines}, nil
	}}

	var last error
	for _, err := range cluster.StateAt(at, replay.Selection{}) {
		last = err
	}
	if _, ok := errors.AsType[*replay.UncertainError](last); !ok {
		t.Errorf("got %v, want the key uncertain", last)
	}
}
