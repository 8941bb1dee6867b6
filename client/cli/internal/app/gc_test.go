package app

import (
	"testing"
	"time"
)

// A small heap gets a fixed allowance for garbage, and more if it allocates fast. A large heap gets as much as the
// collector scans, or a quarter of its live data.
func TestGCPercent(t *testing.T) {
	const mib = 1 << 20
	for _, c := range []struct {
		live, scanned, soon uint64
		want                int
	}{
		{0, 0, 0, 400}, {3 * mib, 2 * mib, 0, 400}, {16 * mib, 2 * mib, 0, 100}, {32 * mib, 2 * mib, 0, 50},
		{1 << 30, 2 * mib, 0, 25}, {1 << 30, 1 << 30, 0, 100},
		{4 * mib, mib, 32 * mib, 800}, {4 * mib, mib, 1 << 40, 1500}, {32 * mib, mib, 1 << 40, 100},
		{128 * mib, mib, 1 << 40, 25},
	} {
		if got := gcPercent(c.live, c.scanned, c.soon); got != c.want {
			t.Errorf("%+v: got %d %%", c, got)
		}
	}
}

func TestGCCycle_ProjectedAlloc(t *testing.T) {
	begin := time.Now()
	last, now := gcCycle{begin, 1000}, gcCycle{begin.Add(minGCInterval / 4), 3000}
	if got := now.projectedAlloc(last); got != 8000 {
		t.Errorf("2000 bytes in a quarter of the time: %d in all of it, want 8000", got)
	}
	if got := last.projectedAlloc(last); got != 0 {
		t.Errorf("no allocation in no time: got %d, want 0", got)
	}
}

func TestLimitGarbage(t *testing.T) {
	LimitGarbage(20 << 20)
	defer LimitGarbage(0)
	if got := gcPercent(4<<20, 0, 1<<40); got != 500 {
		t.Errorf("got %d %%, want 500", got)
	}
}
