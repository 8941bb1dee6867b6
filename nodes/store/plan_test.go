package store

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// No merge takes a segment that is damaged or precedes damage, not even to unpin deletes or to free a full disk. Its
// output would conceal the damage, and an older value would pass for the current one.
func TestPlan_NeverMergesExcluded(t *testing.T) {
	const maxSegment = 8 * diskBlock
	r := rand.New(rand.NewPCG(1, 1))
	for range 2000 {
		sealed := make([]candidate, 1+r.IntN(5))
		for i := range sealed {
			c := candidate{through: uint32(i + 1), excluded: r.IntN(3) == 0}
			c.pinned = r.Int64N(2) * 3 * diskBlock
			c.keep = c.pinned + diskBlock
			c.size = c.keep + r.Int64N(2)*4*diskBlock
			if r.IntN(2) == 0 {
				c.activeAtMerge = c.through + 1 + r.Uint32N(3)
			}
			sealed[i] = c
		}

		check := func(from, to int) {
			if slices.ContainsFunc(sealed[from:to], func(c candidate) bool { return c.excluded }) {
				t.Fatalf("segments [%d, %d) of %+v are merged", from, to, sealed)
			}
		}
		check(plan(sealed, 0, 0, maxSegment))
		check(planFull(sealed, maxSegment))
	}
}
