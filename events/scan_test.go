package events_test

import (
	"fmt"
	"testing"

	"dht/events"
)

// Scan positions must be the same in every release. They must also be spread evenly, so that a scan makes progress when
// there are few keys.
func TestScanPlace(t *testing.T) {
	for key, want := range map[string]uint32{"": 1, "a": 331334691, "user:1": 2937243634,
		"session:0123456789abcdef": 1569224428} {
		if got := events.ScanPlace([]byte(key)); got != want {
			t.Errorf("ScanPlace(%q) = %d, want %d", key, got, want)
		}
	}
	const keys, parts = 100_000, 1024
	for _, form := range []string{"%d", "user:%08d", "%08d:profile:settings", "session-%x"} {
		var counts [parts]int
		for i := range keys {
			counts[events.ScanPlace(fmt.Appendf(nil, form, i))>>22]++
		}
		for part, n := range counts {
			if n < keys/parts/2 || n > keys/parts*2 {
				t.Errorf("pattern %s: %d keys are in part %d, want about %d", form, n, part, keys/parts)
			}
		}
	}
}

func BenchmarkScanPlace(b *testing.B) {
	key := []byte("key:000000012345")
	for b.Loop() {
		events.ScanPlace(key)
	}
}
