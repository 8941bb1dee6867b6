package sim_test

import (
	"slices"
	"sync"
	"testing"

	"dht/nodes/nodetest/sim"
)

// The paths that simulations must take.
var (
	offerPaths = []sim.Path{sim.OfferStored, sim.OfferRefused, sim.GuestStored, sim.GuestRefused, sim.GuestContinues}
	writePaths = []sim.Path{
		sim.OfferStored, sim.OfferRefused, sim.PreparedBallot, sim.WriteBack, sim.GuestStored, sim.GuestRefused,
	}
	commitPaths = []sim.Path{
		sim.GuestLocks, sim.StagedCommit, sim.UnorderedCommit, sim.PendingCommit, sim.ExpiryTimeStored,
	}
	resolverPaths = append([]sim.Path{sim.ResolverCommits, sim.ResolverAborts, sim.Fence, sim.Withdraw}, commitPaths...)
)

// coverageSeeds is the number of seeds that CI runs. Fewer may miss a rare path by chance.
const coverageSeeds = 200

// coverage sums the paths of concurrent runs.
type coverage struct {
	mu    sync.Mutex
	runs  int
	paths map[sim.Path]int
}

func (c *coverage) add(paths map[sim.Path]int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.paths == nil {
		c.paths = map[sim.Path]int{}
	}

	c.runs++
	for path, n := range paths {
		c.paths[path] += n
	}
}

// missing returns those of want that no run has taken, if there were enough runs.
func (c *coverage) missing(want []sim.Path) []sim.Path {
	if c.runs < coverageSeeds {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(want), func(path sim.Path) bool { return c.paths[path] > 0 })
}

// A run without transactions takes none of their paths.
func TestCoverage_ReportsMissingPaths(t *testing.T) {
	paths := sim.RunOffers(2, nil).Paths
	want := append([]sim.Path{sim.OfferStored}, resolverPaths...)

	var taken coverage
	for range coverageSeeds {
		if missing := taken.missing(want); missing != nil {
			t.Fatalf("%q are reported after only %d runs", missing, taken.runs)
		}
		taken.add(paths)
	}
	if missing := taken.missing(want); !slices.Equal(missing, resolverPaths) {
		t.Errorf("got %q, want %q", missing, resolverPaths)
	}
}
