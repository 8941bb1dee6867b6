package archive

import (
	"fmt"
	"math/rand/v2"
	"testing"
)

// Whatever the names of a program's keys, they are cut, and the quiet keys beside them are not.
func TestCuts_SpareQuietKeys(t *testing.T) {
	const limit = 200_000
	for name, tt := range map[string]struct {
		format string
		keys   int
		quiet  []string
	}{
		"one large key":            {"redis-db2/views%d", 1, []string{"redis-db2/setting"}},
		"sessions":                 {"sess:%x", 1 << 30, []string{"settings", "s/x"}},
		"a subfolder":              {"app/cache/%d", 5000, []string{"app/config", "app/c/x"}},
		"counters among settings":  {"app/hits%d", 300, []string{"app/heating"}},
		"outside folders":          {"%x", 1 << 30, []string{"config/heating"}},
		"a folder for each user":   {"user:%d:seen", 5000, []string{"users/list"}},
		"a first folder for each":  {"%d:seen", 5000, []string{"heating"}},
		"more keys than are named": {"cache/%0900d", 1 << 30, []string{"cache/index/x"}},
	} {
		var sums weights
		quiet := append(tt.quiet, "notes/large")
		for _, key := range quiet {
			sums.add([]byte(key), weight{bytes: 300, periods: 1})
		}
		sums.add([]byte("notes/large"), weight{bytes: limit / 2})

		random := rand.New(rand.NewPCG(1, 2))
		var busy [][]byte
		for i := range 10_000 {
			busy = append(busy, fmt.Appendf(nil, tt.format, random.IntN(tt.keys)))
			sums.add(busy[i], weight{bytes: 200, periods: 1 << (i % 64)})
		}
		if sums.memory > 2*weightsMemory {
			t.Errorf("%s: counting takes %d bytes", name, sums.memory)
		}

		cuts := sums.cutsFor(limit).Simplify()
		for _, key := range quiet {
			if cuts.Has([]byte(key)) {
				t.Errorf("%s: %s is cut", name, key)
			}
		}
		kept := 0
		for _, key := range busy {
			if !cuts.Has(key) {
				kept += 200
			}
		}
		if kept > limit/2 {
			t.Errorf("%s: %d bytes of busy keys remain", name, kept)
		}
	}
}

func TestCuts_BusyGoesBeforeLarge(t *testing.T) {
	var sums weights
	sums.add([]byte("notes/a"), weight{bytes: 700, periods: 1})
	sums.add([]byte("visits"), weight{bytes: 400, periods: 0xffff})
	if cuts := sums.cutsFor(1000); len(cuts) != 1 || !cuts.Has([]byte("visits")) {
		t.Errorf("got %+v, want only the counter", cuts)
	}
}
