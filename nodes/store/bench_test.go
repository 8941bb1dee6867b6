package store_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

const benchKeys = 100_000

func benchKey(i int) []byte { return fmt.Appendf(nil, "key:%012d", i) }

// BenchmarkPut puts values of 100 bytes from concurrent callers, each of which waits until its put is durable. Both
// depend on the disk, so compare it with BenchmarkSync from the same run.
func BenchmarkPut(b *testing.B) {
	for _, writers := range []int{1, 16, 64, 256} {
		b.Run(fmt.Sprint("writers=", writers), func(b *testing.B) {
			benchmarkPut(b, writers)
		})
	}
}

func benchmarkPut(b *testing.B, writers int) {
	put := putter(b, store.Options{}, writers)
	b.ResetTimer()
	put(0, b.N)
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "puts/s")
}

// BenchmarkHistory reports the rate of puts with history as a share of the rate without, which must be at least 0.95.
// The two journals take turns, so that both see the same machine. Use -benchtime 100x or more, to include merges.
func BenchmarkHistory(b *testing.B) {
	b.Run("whole", func(b *testing.B) { compareWithoutHistory(b, store.Options{History: time.Hour}) })
	b.Run("folding", func(b *testing.B) { compareWithoutHistory(b, store.Options{History: time.Hour, HistorySize: 16e6}) })
}

func compareWithoutHistory(b *testing.B, o store.Options) {
	const turn = 20_000
	put := [2]func(from, to int){putter(b, store.Options{}, 64), putter(b, o, 64)}
	var took [2]time.Duration
	for i := 0; b.Loop(); i++ {
		for _, side := range []int{i % 2, 1 - i%2} {
			began := time.Now()
			put[side](i*turn, (i+1)*turn)
			took[side] += time.Since(began)
		}
	}
	b.ReportMetric(took[0].Seconds()/took[1].Seconds(), "with/without")
	b.ReportMetric(float64(b.N*turn)/took[1].Seconds(), "puts/s")
}

// putter opens a journal, and returns a function that writes a range of keys to it.
func putter(b *testing.B, o store.Options, writers int) func(from, to int) {
	j := open(b, b.TempDir(), o)
	if err := j.MarkFilled(); err != nil {
		b.Fatal(err)
	}
	clock := events.NewClock(time.Now)
	value := []byte(fmt.Sprintf("%0100d", 7))
	keys := make([][]byte, benchKeys)
	for i := range keys {
		keys[i] = benchKey(i)
	}
	return func(from, to int) {
		var group sync.WaitGroup
		for w := range writers {
			group.Go(func() {
				done := make(chan error, 1)
				for i := from + w; i < to; i += writers {
					r := events.Record{Key: keys[i%benchKeys], Value: value, Version: clock.Next()}
					j.Apply([]events.Change{{Key: r.Key, Blind: true, Decide: func(current events.Record) (events.Record, bool) {
						return r, r.Version.Compare(current.Version) > 0
					}}}, func(err error) { done <- err })
					if err := <-done; err != nil {
						b.Error(err)
					}
				}
			})
		}
		group.Wait()
	}
}

// BenchmarkSync measures the disk alone: it appends one line per writer and syncs, in a loop.
func BenchmarkSync(b *testing.B) {
	for _, writers := range []int{1, 16, 64, 256} {
		b.Run(fmt.Sprint("writers=", writers), func(b *testing.B) {
			f, err := os.Create(filepath.Join(b.TempDir(), "raw"))
			if err != nil {
				b.Fatal(err)
			}
			defer f.Close()
			lines := make([]byte, 210*writers)
			for i := 0; i < b.N; i += writers {
				if _, err := f.Write(lines); err != nil {
					b.Fatal(err)
				}
				if err := f.Sync(); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "puts/s")
		})
	}
}

func filled(b *testing.B, o store.Options) *store.Journal {
	j := open(b, b.TempDir(), o)
	h := storetest.NewHarness(b, j)
	value := []byte(fmt.Sprintf("%0100d", 7))
	for i := 0; i < benchKeys; i += 1000 {
		var changes []events.Change
		for n := range 1000 {
			changes = append(changes, storetest.Write(events.Record{Key: benchKey(i + n), Value: value, Version: h.Clock.Next()}))
		}
		if err := h.Apply(changes...); err != nil {
			b.Fatal(err)
		}
	}
	return j
}

// BenchmarkGet reads values from the cache (hit), and from a segment in the system's page cache (miss).
func BenchmarkGet(b *testing.B) {
	for name, memory := range map[string]int64{"hit": 0, "miss": 1} {
		b.Run(name, func(b *testing.B) { benchmarkGet(b, memory) })
	}
}

func benchmarkGet(b *testing.B, memory int64) {
	j := filled(b, store.Options{Memory: memory})
	keys := make([][]byte, benchKeys)
	for i := range keys {
		keys[i] = benchKey(i)
	}
	b.ReportAllocs()
	b.ResetTimer()
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			if r, err := j.Get(keys[rand.IntN(benchKeys)]); err != nil || len(r.Value) != 100 {
				b.Errorf("got %v, %v", r, err)
			}
		}
	})
}

func BenchmarkList(b *testing.B) {
	j := filled(b, store.Options{})
	b.ReportAllocs()
	b.ResetTimer()
	for b.Loop() {
		if keys, _, err := j.List([]byte("key:00000005"), nil, 100); err != nil || len(keys) != 100 {
			b.Fatalf("got %d keys, %v", len(keys), err)
		}
	}
}
