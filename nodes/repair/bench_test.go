//go:build unix

package repair_test

import (
	"flag"
	"syscall"
	"testing"
	"time"

	"dht/nodes/nodetest"
)

var benchKeys = flag.Int("keys", 20_000, "how many keys two nodes compare")

// BenchmarkRound measures a node comparing all its keys with two identical peers: the CPU time of all three, and the
// bytes between them.
func BenchmarkRound(b *testing.B) {
	j := openJournals(b, nodetest.Three(1, 3))
	j.fill(*benchKeys)
	r := j.repair("linux", time.Nanosecond)
	r.Round(b.Context()) // the first round also covers the recent writes
	j.bytes = 0
	before := cpu(b)
	b.ResetTimer()
	for range b.N {
		r.Round(b.Context())
	}
	b.ReportMetric(float64(cpu(b)-before)/1e9/float64(b.N), "cpu-s/op")
	b.ReportMetric(float64(j.bytes)/float64(b.N), "wire-B/op")
}

func cpu(b *testing.B) time.Duration {
	var used syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &used); err != nil {
		b.Fatal(err)
	}
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}
