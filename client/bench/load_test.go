package bench

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// takes returns a request function that succeeds after d.
func takes(d time.Duration) func(context.Context, int) error {
	return func(context.Context, int) error {
		<-time.After(d)
		return nil
	}
}

func TestLoad_CallersSendBackToBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got := Load{Callers: 4, Duration: time.Second}.Run(t.Context(), takes(10*time.Millisecond), nil)
		if n := got.Took.TotalCount(); n != 400 || got.Elapsed != time.Second || got.PerSecond() != 400 {
			t.Errorf("4 callers got %d answers in %v at %v per second, want 400 in 1s", n, got.Elapsed, got.PerSecond())
		}
		if p50 := got.At(50); p50 < 10*time.Millisecond || p50 > 10010*time.Microsecond {
			t.Errorf("the median is %v, want 10ms", p50)
		}
	})
}

func TestLoad_Count(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		seen := make(chan int, 100)
		got := Load{Callers: 3, Count: 100}.Run(t.Context(), func(_ context.Context, i int) error {
			seen <- i
			if i%10 == 3 {
				return errors.New("no")
			}
			return nil
		}, nil)
		close(seen)
		sum := 0
		for i := range seen {
			sum += i
		}
		if sum != 99*100/2 {
			t.Errorf("the numbers of the requests add up to %d", sum)
		}
		if got.Took.TotalCount() != 90 || got.Failed != 10 || got.First == nil {
			t.Errorf("%d succeeded and %d failed, first with %v; want 90 and 10",
				got.Took.TotalCount(), got.Failed, got.First)
		}
	})
}

// A one-second stall adds to the latency of every request that was due during it, not only the one in flight.
func TestLoad_RateCountsFromWhenARequestWasDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		stalls := func(context.Context, int) error {
			if since := time.Since(start); since < time.Second {
				<-time.After(time.Second - since)
			}
			return nil
		}
		got := Load{Callers: 1, Duration: 2 * time.Second, Rate: 100}.Run(t.Context(), stalls, nil)
		if n := got.Took.TotalCount(); n != 200 {
			t.Errorf("%d requests in 2s at 100 per second, want 200", n)
		}
		if p25 := got.At(75).Round(time.Millisecond); p25 < 490*time.Millisecond || p25 > 510*time.Millisecond {
			t.Errorf("a quarter of them took longer than %v, want half a second", p25)
		}
		if at := got.At(49); at > time.Millisecond {
			t.Errorf("after the stall a request takes %v, want at most 1ms", at)
		}
	})
}

func TestLoad_EndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 95*time.Millisecond)
		defer cancel()
		reports := 0
		got := Load{Callers: 2, Duration: time.Hour, Rate: 50}.Run(ctx, takes(time.Millisecond),
			func(int) { reports++ })
		if n := got.Took.TotalCount(); n != 5 || got.Elapsed != 95*time.Millisecond {
			t.Errorf("%d requests in %v, want 5 in 95ms", n, got.Elapsed)
		}
		if reports != 0 {
			t.Errorf("progress was reported %d times in less than %v, want none", reports, progressEvery)
		}
	})
}
