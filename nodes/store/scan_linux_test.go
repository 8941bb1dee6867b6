package store_test

import (
	"flag"
	"testing"

	"dht/events"
	"dht/nodes/store"
)

var scanKeys = flag.Int("keys", 100_000, "number of keys in BenchmarkScan, a multiple of 1000")

// BenchmarkScan scans keys of 16 bytes, written in random order, in pages of 1000. It reports the CPU time per million
// keys for the first scan, which also sorts them, for a second one, and for one after a restart.
func BenchmarkScan(b *testing.B) {
	var first, again, restarted float64
	for b.Loop() {
		dir := b.TempDir()
		j := open(b, dir, store.Options{})
		fillKeys(b, j, *scanKeys)
		first += scanAll(b, j)
		again += scanAll(b, j)
		must(j.Close())
		j = open(b, dir, store.Options{})
		restarted += scanAll(b, j)
		must(j.Close())
	}
	b.ReportMetric(first/float64(b.N), "first-cpu-s/million")
	b.ReportMetric(again/float64(b.N), "again-cpu-s/million")
	b.ReportMetric(restarted/float64(b.N), "restarted-cpu-s/million")
}

// scanAll scans all keys, and returns the processor time for a million, in seconds.
func scanAll(b *testing.B, j *store.Journal) float64 {
	used, scanned := processorTime(b), 0
	var after []byte
	for more := true; more; {
		var some []events.Record
		var err error
		if some, more, err = j.Scan(after, 1000); err != nil {
			b.Fatal(err)
		}
		scanned += len(some)
		after = some[len(some)-1].Key
	}
	if scanned != *scanKeys {
		b.Fatalf("%d records are scanned, want %d", scanned, *scanKeys)
	}
	return (processorTime(b) - used).Seconds() / float64(scanned) * million
}
