package history_test

import (
	"fmt"
	"testing"

	"dht/nodes/history"
)

func TestKeyFilter_ShrunkLosesNoKey(t *testing.T) {
	const keys = 50_000
	whole := history.NewKeyFilter(keys)
	for i := range keys {
		whole.Add(fmt.Append(nil, "added/", i))
	}

	for maxBytes, wantSize := range map[int]int{1: 32 << 10, 100_000: 64 << 10, history.MaxPage: 256 << 10} {
		filter := whole.Shrunk(maxBytes)
		falsePositives := 0
		for i := range keys {
			if !filter.MayContain(fmt.Append(nil, "added/", i)) {
				t.Fatalf("a filter of %d bytes lacks key %d", len(filter), i)
			}
			if filter.MayContain(fmt.Append(nil, "other/", i)) {
				falsePositives++
			}
		}

		// A key sets one bit, so that is the expected share of false positives.
		setBits := float64(keys) / float64(8*wantSize)
		if len(filter) != wantSize || float64(falsePositives)/keys > 2*setBits {
			t.Errorf("Shrunk(%d) has %d bytes and %d false positives, want %d bytes",
				maxBytes, len(filter), falsePositives, wantSize)
		}
	}
}
