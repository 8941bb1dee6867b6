package placement_test

import (
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"testing"

	"dht/events"
	"dht/nodes/placement"
)

const (
	placed = 1_000_000     // keys in the sample; a tenth as many for 10,000 nodes
	stored = 1_000_000_000 // keys for which the fullest node is estimated
)

// BenchmarkScale times one placement decision among n nodes with the rule otherwise. It also reports how evenly they
// share a sample of keys, and how many keys move when a node joins. fullest-of-1e9 is computed on the assumption that
// placement is random, which spread/chance checks against the sample.
//
//	go test ./nodes/placement -run '^$' -bench Scale
func BenchmarkScale(b *testing.B) {
	otherwise := func(int) string { return "otherwise" }
	for _, n := range []int{3, 10, 100, 1000, 10_000} {
		for _, copies := range []events.Copies{1, 3} {
			b.Run(fmt.Sprintf("nodes=%d/copies=%d", n, copies), func(b *testing.B) {
				measure(b, mustParse(b, many(n, copies, otherwise)), mustParse(b, many(n+1, copies, otherwise)))
			})
		}
	}
	b.Run("nodes=10/md5", func(b *testing.B) { // each with the rule md5 % 10 == i, then 11
		modulo := func(n int) *placement.Map {
			return mustParse(b, many(n, 1, func(i int) string { return fmt.Sprintf("md5 %% %d == %d", n, i) }))
		}
		measure(b, modulo(10), modulo(11))
	})
}

// measure places keys under m and under next, which has one more node.
func measure(b *testing.B, m, next *placement.Map) {
	var buf, nextBuf [4]int
	for i := 0; b.Loop(); i++ {
		m.Owners(fmt.Appendf(nil, "key:%d", i), buf[:0])
	}
	n, copies := float64(m.Len()), float64(m.Copies())
	sample := min(placed, placed*1000/m.Len())
	kept, moved, joined := make([]float64, m.Len()), 0, 0
	for i := range sample {
		key := fmt.Appendf(nil, "key:%d", i)
		before := m.Owners(key, buf[:0])
		for _, owner := range before {
			kept[owner]++
		}
		for _, owner := range next.Owners(key, nextBuf[:0]) {
			if !slices.Contains(before, owner) {
				moved++
			}
			if owner == m.Len() {
				joined++
			}
		}
	}
	text, err := json.Marshal(m.Cluster())
	if err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(float64(len(text)), "map-B")
	average, squares := float64(sample)*copies/n, 0.0
	for _, keys := range kept {
		squares += (keys - average) * (keys - average)
	}
	// Relative to the average.
	chance := func(keys float64) float64 { return math.Sqrt((1 - copies/n) * n / copies / keys) }
	b.ReportMetric(slices.Max(kept)/average, "fullest")
	if copies < n {
		b.ReportMetric(math.Sqrt(squares/(n-1))/average/chance(float64(sample)), "spread/chance")
	}
	b.ReportMetric(1+highest(n)*chance(stored), "fullest-of-1e9")
	b.ReportMetric(100*float64(moved)/float64(sample)/copies, "%moved")
	b.ReportMetric(float64(moved)/float64(joined), "moved/least")
}

// highest returns the expected maximum of n standard normal samples (Blom, 1958).
func highest(n float64) float64 { return math.Sqrt2 * math.Erfinv(2*(n-0.375)/(n+0.25)-1) }
