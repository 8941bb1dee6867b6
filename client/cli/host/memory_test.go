package host

import (
	"os"
	"path/filepath"
	"runtime/debug"
	"testing"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

func TestCacheLimit(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(256 << 20))
	if got := CacheLimit(0); got != 64<<20 {
		t.Errorf("the default is %d, want a quarter of GOMEMLIMIT", got)
	}
	if got := CacheLimit(1 << 30); got != 1<<30 {
		t.Errorf("with a setting of 1 GiB, the limit is %d", got)
	}
}

func TestSmallestLimit_SkipsUnknownLimits(t *testing.T) {
	unknown := func() (uint64, error) { return 0, memlimit.ErrNoLimit }
	if got := smallestLimit(memlimit.Limit(900), unknown, memlimit.Limit(200), memlimit.Limit(0)); got != 200 {
		t.Errorf("got %d, want 200", got)
	}
}

func TestFromMeminfo(t *testing.T) {
	path := filepath.Join(t.TempDir(), "meminfo")
	if err := os.WriteFile(path, []byte("MemTotal:         524288 kB\nMemFree:            1000 kB\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := fromMeminfo(path)(); got != 512<<20 || err != nil {
		t.Errorf("got %d, %v; want 512 MiB", got, err)
	}
}
