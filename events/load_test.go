package events_test

import (
	"testing"
	"time"

	"dht/events"
)

// Every duration is below the bound of its bucket, and not below the bound of the previous bucket.
func TestBucketOf(t *testing.T) {
	for d := time.Duration(0); d < 40*time.Second; d = d*9/8 + 1 {
		i := events.BucketOf(d)
		last := i == events.Buckets-1
		if i < 0 || i >= events.Buckets || d >= events.BucketBound(i) && !last || i > 0 && d < events.BucketBound(i-1) {
			t.Fatalf("%v is in the wrong bucket %d, whose bound is %v", d, i, events.BucketBound(i))
		}
	}
	if events.BucketOf(-1) != 0 {
		t.Error("a negative duration is not in bucket 0")
	}
}

func histogram(durations ...time.Duration) (h events.Histogram) {
	h.Counts = make([]int64, events.Buckets)
	for _, d := range durations {
		h.Counts[events.BucketOf(d)]++
		h.SumNS += d.Nanoseconds()
	}
	return h
}

func TestHistogram_Quantile(t *testing.T) {
	var thousand []time.Duration
	for i := range 1000 {
		thousand = append(thousand, time.Duration(i+1)*time.Microsecond)
	}
	h := histogram(thousand...)
	for q, want := range map[float64]time.Duration{0.5: 500 * time.Microsecond, 0.99: 990 * time.Microsecond, 1: time.Millisecond} {
		if got := h.Quantile(q); got < want*2/3 || got > want*3/2 {
			t.Errorf("quantile %v is %v, want about %v", q, got, want)
		}
	}
	if got := (events.Histogram{}).Quantile(0.5); got != 0 {
		t.Errorf("median of an empty histogram = %v, want 0", got)
	}
}

func TestLoad_Since(t *testing.T) {
	load := func(puts int64, h events.Histogram) events.Load {
		return events.Load{
			Requests: map[events.Op]map[events.Status]int64{events.OpPut: {events.StatusStored: puts}},
			Took:     map[events.Op]events.Histogram{events.OpPut: h},
		}
	}
	one := histogram(time.Millisecond)
	both := one.Plus(histogram(time.Second))
	since := load(5, both).Since(load(3, one))
	if n := since.Requests[events.OpPut][events.StatusStored]; n != 2 {
		t.Errorf("difference between 3 and 5 puts = %d, want 2", n)
	}
	if h := since.Took[events.OpPut]; h.Count() != 1 || h.SumNS != time.Second.Nanoseconds() || h.Quantile(1) < 900*time.Millisecond {
		t.Errorf("difference of the histograms = %+v, want one sample of 1s", h)
	}
	// A restarted node counts from zero.
	since = load(1, one).Since(load(9, both))
	if since.Requests[events.OpPut][events.StatusStored] != 1 || since.Took[events.OpPut].Count() != 1 {
		t.Errorf("after a restart: got %+v, want one put", since)
	}
}
