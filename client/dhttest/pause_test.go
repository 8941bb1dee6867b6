package dhttest_test

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"dht/client"
	"dht/client/dhttest"
	"dht/configs"
)

// BenchmarkPutAfterPause reports the median time of a put after a pause, relative to that after 50 ms. The clusters
// share the pauses and take turns. The samples for 60 s take eight minutes, and -short leaves them out.
func BenchmarkPutAfterPause(b *testing.B) {
	type subject struct {
		name   string
		client *client.Client
		opts   []client.Option
		base   time.Duration
	}
	var subjects []*subject
	history := func(c *configs.Config) { c.History = time.Hour }
	for _, n := range []int{1, 3} {
		subjects = append(subjects,
			&subject{name: fmt.Sprint("copies=", n), client: dhttest.NewCluster(b, n, dhttest.Copies(n)).Client()},
			&subject{name: fmt.Sprint("copies=", n, ",ttl,history"), opts: []client.Option{client.TTL(20 * time.Second)},
				client: dhttest.NewCluster(b, n, dhttest.Copies(n), history).Client()})
	}
	samples := map[time.Duration]int{50 * time.Millisecond: 101, time.Second: 31, time.Minute: 7}
	if testing.Short() {
		delete(samples, time.Minute)
	}
	for _, pause := range slices.Sorted(maps.Keys(samples)) {
		medians := make([]time.Duration, len(subjects))
		var wg sync.WaitGroup
		for i, s := range subjects {
			wg.Go(func() { medians[i] = medianPut(b, s.client, pause, samples[pause], s.opts) })
			time.Sleep(pause / time.Duration(len(subjects)))
		}
		wg.Wait()
		for i, s := range subjects {
			if s.base == 0 {
				s.base = medians[i]
				b.ReportMetric(float64(s.base.Microseconds()), s.name+":µs")
			} else {
				b.ReportMetric(float64(medians[i])/float64(s.base), fmt.Sprintf("%s:%.0fs/50ms", s.name, pause.Seconds()))
			}
		}
	}
	b.ReportMetric(0, "ns/op")
}

// medianPut puts n new keys, each after a pause.
func medianPut(b *testing.B, c *client.Client, pause time.Duration, n int, opts []client.Option) time.Duration {
	took := make([]time.Duration, n)
	for i := range took {
		time.Sleep(pause)
		begun := time.Now()
		if _, err := c.Put(b.Context(), fmt.Appendf(nil, "%v/%d", pause, i), []byte("value"), opts...); err != nil {
			b.Error(err)
		}
		took[i] = time.Since(begun)
	}
	slices.Sort(took)
	return took[n/2]
}
