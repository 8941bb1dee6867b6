package store_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/store"
)

// BenchmarkOverwrite overwrites random keys with values of 100 bytes, from 50 callers in batches of 16, after nearly
// all keys have been written once. It reports the CPU time per put, the write amplification, and the directory's peak
// size relative to the live data.
func BenchmarkOverwrite(b *testing.B) {
	for _, keys := range []int{10_000, 100_000, million} {
		b.Run(fmt.Sprint("keys=", keys), func(b *testing.B) { benchmarkOverwrite(b, keys) })
	}
}

func benchmarkOverwrite(b *testing.B, keys int) {
	fs := &meteredFS{FS: store.OS()}
	o := overwriter{b: b, dir: b.TempDir(), clock: events.NewClock(time.Now), keys: keys}
	o.journal = open(b, o.dir, store.Options{FS: fs})
	o.put(3 * keys)
	o.largest.Store(0)
	b.ResetTimer()
	written, used := fs.written.Load(), processorTime(b)
	o.put(b.N)
	b.StopTimer()
	b.ReportMetric(float64((processorTime(b)-used).Nanoseconds())/float64(b.N)/1e3, "cpu-µs/put")
	b.ReportMetric(float64(fs.written.Load()-written)/float64(b.N)/overwriteLine, "written/line")
	b.ReportMetric(float64(o.largest.Load())/float64(o.journal.Stats().Bytes), "most/live")
}

const (
	callers       = 50
	pipelined     = 16
	overwriteLine = 204 // bytes of a line
)

// overwriter overwrites random keys.
type overwriter struct {
	b       *testing.B
	dir     string
	journal *store.Journal
	clock   *events.Clock
	keys    int
	largest atomic.Int64 // size of the directory
}

// put puts n times.
func (o *overwriter) put(n int) {
	var group sync.WaitGroup
	var left atomic.Int64
	left.Store(int64(n))
	for range callers {
		group.Go(func() {
			done := make(chan error, 1)
			for at := left.Add(-pipelined); at > -pipelined; at = left.Add(-pipelined) {
				if at/pipelined%64 == 0 {
					o.measure()
				}
				o.journal.Apply(o.changes(), func(err error) { done <- err })
				if err := <-done; err != nil {
					o.b.Error(err)
				}
			}
		})
	}
	group.Wait()
}

var overwriteValue = []byte(fmt.Sprintf("%0100d", 7))

func (o *overwriter) changes() []events.Change {
	changes := make([]events.Change, pipelined)
	for i := range changes {
		r := events.Record{Key: benchKey(rand.IntN(o.keys)), Value: overwriteValue, Version: o.clock.Next()}
		changes[i] = events.Change{Key: r.Key, Blind: true, Decide: func(current events.Record) (events.Record, bool) {
			return r, r.Version.Compare(current.Version) > 0
		}}
	}
	return changes
}

// measure updates the peak size of the directory.
func (o *overwriter) measure() {
	size := dirSize(o.b, o.dir)
	for old := o.largest.Load(); size > old && !o.largest.CompareAndSwap(old, size); {
		old = o.largest.Load()
	}
}

// processorTime returns the CPU time that this process has used.
func processorTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// dirSize returns the total size of the files in dir.
func dirSize(b *testing.B, dir string) (n int64) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		b.Fatal(err)
	}
	for _, e := range entries {
		if info, err := os.Stat(filepath.Join(dir, e.Name())); err == nil { // a merge may have removed it
			n += info.Size()
		}
	}
	return n
}
