//go:build unix

package accidents_test

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"dht/nodes/nodetest/needs"
)

// defaultSeeds is the number of seeds that run besides the known ones, unless DHT_SEEDS or -short is given.
const defaultSeeds = 12

// knownSeeds each reveal a fault that dht once had. After a change to [draw], they must be chosen anew.
var knownSeeds = []struct {
	seed   uint64
	isSlow bool // too slow for -short
}{
	{seed: 956},     // the only machine starts without its disk, and serves an empty store
	{seed: 1187709}, // after one start without its disk, a node stays in the default directory
	// A node confirms a loss under a map with one copy, and its counters replace those of the other node.
	{seed: 876395, isSlow: true},
	{seed: 5818, isSlow: true}, // both owners start without their disks, and serve empty
	{seed: 1, isSlow: true},    // a dump takes the answers of two refilling nodes for complete

	{seed: 3},                 // status calls all keys available, while a damaged journal makes the node refuse them
	{seed: 12, isSlow: true},  // the end of a drain is reported before a member has stored it
	{seed: 137, isSlow: true}, // a drain ends with keys unmoved, because no member answers
	{seed: 147, isSlow: true}, // status calls all keys available, while a leaving node lacks its disk
}

// TestAccidents lets the events of each seed happen to a cluster, and reads and dumps all keys after each. It demands:
//
//   - An acknowledged key is never reported absent or older without an [excuse], nor does a deleted one return.
//     That also holds for a dump that succeeds.
//   - A surviving copy is never replaced by a value that was computed from its absence.
//   - Once all machines are on, following the advice of dht ends with every node serving every key.
//   - While dht status says that all keys are available, every key can be read, a dump succeeds, and a new key is
//     stored. If it says that any one node may fail, that also holds with one killed.
//   - When dht drain says that a node can be stopped, no key depends on it, even if all others crash at that moment.
//
// DHT_FIRST and DHT_SEEDS set the first and the last seed. DHT_SEED runs one seed alone.
func TestAccidents(t *testing.T) {
	for _, seed := range seeds(t) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			run(t, seed)
		})
	}
}

func seeds(t *testing.T) (all []uint64) {
	if seed := envUint(t, "DHT_SEED", 0); seed > 0 {
		return []uint64{seed}
	}

	for _, known := range knownSeeds {
		if !known.isSlow || !testing.Short() {
			all = append(all, known.seed)
		}
	}

	last := uint64(defaultSeeds)
	if testing.Short() {
		last = 0
	}
	last = envUint(t, "DHT_SEEDS", last)
	for seed := envUint(t, "DHT_FIRST", 1); seed <= last; seed++ {
		if !slices.Contains(all, seed) {
			all = append(all, seed)
		}
	}
	return all
}

func envUint(t *testing.T, name string, fallback uint64) uint64 {
	text := os.Getenv(name)
	if text == "" {
		return fallback
	}
	n, err := strconv.ParseUint(text, 10, 64)
	check(t, err)
	return n
}

func run(t *testing.T, seed uint64) {
	h := &household{t: t, oracle: newOracle(), usesBus: seed/10%2 == 0}
	defer func() {
		if t.Failed() {
			h.printLogs()
			t.Logf("to repeat these events: DHT_SEED=%d go test ./nodes/nodetest/accidents -run Accidents -v", seed)
		}
	}()

	began := time.Now()
	for i, e := range draw(seed) {
		h.step = i + 1
		t.Logf("%2d  %4.1f s  %v", h.step, time.Since(began).Seconds(), e)
		h.happen(e)
		h.observe()
		if h.mapIsLost {
			break
		}
	}

	// The last recovery has written every key, so no excuse is left for these reads.
	before := h.oracle.strictReads
	h.awaitServing()
	if got, want := h.oracle.strictReads-before, len(keyNames)*len(h.members()); got < want {
		t.Errorf("only %d of the last reads had to have the current value, want %d", got, want)
	}
	needs.Eventually(t, h.dumpAll)
	h.awaitGoodVerdict()
	t.Logf("%d reads had to have the current value; excused: %v", h.oracle.strictReads, h.oracle.excused)
	t.Logf("%d verdicts held, and %d with a node killed", h.verdictsKept, h.marginsKept)
}

// printLogs prints the end of what each node has logged in all its runs.
func (h *household) printLogs() {
	const maxLog = 6 << 10
	for _, m := range slices.Concat(h.members(), h.drained) {
		var log strings.Builder
		for _, p := range m.runs {
			fmt.Fprintf(&log, "$ dht %.40s\n%s", strings.Join(p.cmd.Args[1:], " "), p.output())
		}
		text := strings.ReplaceAll(log.String(), m.root, "")
		h.t.Logf("the log of %s ends with:\n%s", m.name, text[max(0, len(text)-maxLog):])
	}
}
