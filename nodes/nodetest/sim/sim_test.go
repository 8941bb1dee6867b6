package sim_test

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/anishathalye/porcupine"

	"dht/nodes/nodetest/sim"
)

// A run keeps little memory and makes much garbage: to collect it less often saves a third of the time.
func TestMain(m *testing.M) {
	debug.SetGCPercent(800)
	m.Run()
}

// number is what an environment variable says, or else otherwise.
func number(t *testing.T, name string, otherwise uint64) uint64 {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return otherwise
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// TestSimulation lets clusters live through what seeds say, and has each history judged.
// DHT_SEEDS says up to which seed, DHT_FIRST from which one, DHT_SEED replays one.
func TestSimulation(t *testing.T) { simulate(t, sim.Run) }

// TestSimulation_OneCopy is the same where each key has one owner, and the cluster map changes.
func TestSimulation_OneCopy(t *testing.T) { simulate(t, sim.RunOneCopy) }

// TestSimulation_Confined has nodes that refills, purges and changes of the map do not wait for.
func TestSimulation_Confined(t *testing.T) { simulate(t, sim.RunConfined) }

// TestSimulation_EveryMatch is the same where each rule acts alone, and so a key has one, two or more owners.
func TestSimulation_EveryMatch(t *testing.T) { simulate(t, sim.RunEveryMatch) }

// TestSimulation_HardSeeds has runs beyond the usual seeds, each of which has shown a fault.
func TestSimulation_HardSeeds(t *testing.T) {
	for _, seed := range []uint64{1257, 8280, 13658, 18960} {
		if fault := faultOf(sim.RunEveryMatch(seed, nil), nil); fault != "" {
			t.Errorf("every-match, seed %d: %s", seed, fault)
		}
	}
	if fault := faultOf(sim.RunSleep(540, nil), nil); fault != "" {
		t.Errorf("sleep, seed 540: %s", fault)
	}
	for _, seed := range []uint64{950, 1029} {
		if fault := faultOf(sim.RunStalls(seed, nil), nil); fault != "" {
			t.Errorf("stalls, seed %d: %s", seed, fault)
		}
	}
	for _, seed := range []uint64{4092, 5079} {
		if fault := faultOf(sim.Run(seed, nil), nil); fault != "" {
			t.Errorf("seed %d: %s", seed, fault)
		}
	}
}

// TestSimulation_Clocks is the same where nothing is wrong but clocks.
func TestSimulation_Clocks(t *testing.T) { simulate(t, sim.RunClocks) }

// TestSimulation_Sleep is the same where machines sleep, are paused and restart quickly, while many values expire.
func TestSimulation_Sleep(t *testing.T) { simulate(t, sim.RunSleep) }

// TestSimulation_Freezes is the same where nodes freeze for longer than clients wait.
func TestSimulation_Freezes(t *testing.T) { simulate(t, sim.RunFreezes) }

// TestSimulation_Batches is the same where clients also send pipelines of gets.
func TestSimulation_Batches(t *testing.T) { simulate(t, sim.RunBatches) }

// TestSimulation_Stalls is the same where messages are delayed by up to a minute.
func TestSimulation_Stalls(t *testing.T) { simulate(t, sim.RunStalls) }

// TestSimulation_Disks is the same where disks fail writes, stall and are slow.
func TestSimulation_Disks(t *testing.T) { simulate(t, sim.RunDisks) }

// TestSimulation_Offers is the same where coordinators often make offers on outdated records.
func TestSimulation_Offers(t *testing.T) { simulate(t, sim.RunOffers) }

// TestSimulation_OldFolder is the same where nothing goes wrong, but that a folder is put back from an older copy.
func TestSimulation_OldFolder(t *testing.T) { simulate(t, sim.RunOldFolder) }

// TestSimulation_Transactions is the same where clients also change several keys in one step.
func TestSimulation_Transactions(t *testing.T) { simulate(t, sim.RunTransactions) }

// TestSimulation_Healing is the same where nodes that stay down or are partitioned are removed, and rejoin.
func TestSimulation_Healing(t *testing.T) {
	var runs, removed atomic.Int64
	simulate(t, func(seed uint64, trace io.Writer) sim.Result {
		r := sim.RunHealing(seed, trace)
		runs.Add(1)
		removed.Add(int64(r.Removed))
		return r
	})
	t.Logf("%d nodes were removed", removed.Load())
	if runs.Load() >= 100 && removed.Load() < runs.Load()/10 {
		t.Errorf("only %d nodes were removed in %d runs", removed.Load(), runs.Load())
	}
}

func simulate(t *testing.T, run func(seed uint64, trace io.Writer) sim.Result) {
	if seed := number(t, "DHT_SEED", 0); seed > 0 {
		result := run(seed, os.Stdout)
		if fault := faultOf(result, os.Stdout); fault != "" {
			t.Errorf("seed %d: %s", seed, fault)
		}
		return
	}
	seeds := uint64(usualSeeds)
	if testing.Short() {
		seeds = min(seeds, 3)
	}
	seeds = number(t, "DHT_SEEDS", seeds)
	var (
		wait                                  sync.WaitGroup
		next, known, unknown, forgotten, lent atomic.Uint64
		faulty                                atomic.Bool
	)
	next.Store(number(t, "DHT_FIRST", 1) - 1)
	for range runtime.GOMAXPROCS(0) {
		wait.Go(func() {
			for seed := next.Add(1); seed <= seeds && !faulty.Load(); seed = next.Add(1) {
				result := run(seed, nil)
				forgotten.Add(uint64(result.Forgotten))
				lent.Add(uint64(result.Lent))
				for i := range result.History {
					if result.History[i].Unknown {
						unknown.Add(1)
					} else {
						known.Add(1)
					}
				}
				if fault := faultOf(result, nil); fault != "" {
					faulty.Store(true)
					t.Errorf("seed %d: %s. See what happened: DHT_SEED=%d go test ./nodes/nodetest/sim -run '^%s$' -v",
						seed, fault, seed, t.Name())
				}
			}
		})
	}
	wait.Wait()
	t.Logf("%d answers, %d unknown outcomes, %d forgotten tombstones, %d values that were to end, in %d seeds",
		known.Load(), unknown.Load(), forgotten.Load(), lent.Load(), min(next.Load(), seeds))
}

// faultOf says what is wrong with a run; nothing mostly.
func faultOf(r sim.Result, why io.Writer) string {
	if len(r.Blocked) > 0 { // first, because many unknown outcomes make a history slow to judge
		return "a clock was in the way of " + r.Blocked[0]
	}
	if r.Apiece {
		if old := sim.Outdated(r.History); len(old) > 0 {
			return fmt.Sprintf("what was replaced is read: %v", old[0])
		}
	} else if verdict := sim.Judge(r.History, why); verdict != porcupine.Ok {
		return "its history is " + string(verdict)
	}
	if len(r.Wronged) > 0 {
		return r.Wronged[0]
	}
	if len(r.Reordered) > 0 {
		return fmt.Sprintf("pipelined gets went back in time: %v", r.Reordered)
	}
	if len(r.Again) > 0 {
		return fmt.Sprintf("what had ended was seen again: %v", r.Again)
	}
	if len(r.Early) > 0 {
		return fmt.Sprintf("what was to stay has ended: %v", r.Early)
	}
	if len(r.Late) > 0 {
		return fmt.Sprintf("expired values were read: %v", r.Late)
	}
	if len(r.Apart) > 0 {
		return fmt.Sprintf("owners hold different records of %v in the end", r.Apart)
	}
	if len(r.Unclean) > 0 {
		return fmt.Sprintf("the change of the map is not over for %v", r.Unclean)
	}
	if r.Intents > 0 {
		return "a transaction has left keys locked"
	}
	if r.Left > 0 {
		return "what was deleted long ago still takes room"
	}
	return ""
}

// TestSimulation_Replays: what a seed says happens again to the last byte.
func TestSimulation_Replays(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	for seed := range uint64(20) {
		var first, second bytes.Buffer
		run := sim.Run
		switch seed % 4 {
		case 0:
			run = sim.RunOneCopy
		case 1:
			run = sim.RunEveryMatch
		}
		run(seed, &first)
		run(seed, &second)
		if first.Len() < 1000 || !bytes.Equal(first.Bytes(), second.Bytes()) {
			t.Errorf("seed %d: two runs differ", seed)
		}
	}
}
