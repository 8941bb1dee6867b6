package host

import (
	"runtime/debug"
	"testing"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

func TestCacheLimit(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(256 << 20))
	if got := cacheLimit(0); got != 64<<20 {
		t.Errorf("the default is %d, want a quarter of GOMEMLIMIT", got)
	}
	if got := cacheLimit(1 << 30); got != 1<<30 {
		t.Errorf("with a setting of 1 GiB, the limit is %d", got)
	}
}

func TestSmallestLimit_SkipsUnknownLimits(t *testing.T) {
	unknown := func() (uint64, error) { return 0, memlimit.ErrNoLimit }
	if got := smallestLimit(memlimit.Limit(900), unknown, memlimit.Limit(200), memlimit.Limit(0)); got != 200 {
		t.Errorf("got %d, want 200", got)
	}
}
