//go:build unix

package host_test

import (
	"syscall"
	"testing"
	"time"

	"dht/client/cli/host/hosttest"
)

// BenchmarkRest counts how often the threads of three connected, idle nodes wake up.
func BenchmarkRest(b *testing.B) {
	const (
		calmAfter = 7 * time.Second // after this they probe each other rarely
		rest      = 5 * time.Second
	)
	nodes, err := hosttest.Start(b.Context(), routed(b))
	for _, n := range nodes {
		defer hosttest.Close(b, n)
	}
	if err != nil {
		b.Fatal(err)
	}
	<-time.After(calmAfter)
	before := wakes(b)
	for b.Loop() {
		<-time.After(rest)
	}
	each := float64(len(nodes)*b.N) * rest.Seconds()
	b.ReportMetric(float64(wakes(b)-before)/each, "wakes/s")
}

// wakes returns the number of voluntary context switches of this process.
func wakes(b *testing.B) int64 {
	b.Helper()
	var used syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &used); err != nil {
		b.Fatal(err)
	}
	return int64(used.Nvcsw)
}
