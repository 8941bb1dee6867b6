package bus

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// A watch expires unless it is renewed in time.
func TestWatch_ExpiresUnlessRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w watch
		for _, step := range []struct {
			begin bool
			after time.Duration
			on    bool
		}{
			{false, 0, false}, {true, 4 * time.Second, true}, {true, 4 * time.Second, true},
			{false, 2 * time.Second, false}, {true, 0, true}, {false, 6 * time.Second, false},
		} {
			if step.begin {
				w.enable(10, 5*time.Second, time.Now())
			}
			time.Sleep(step.after) // virtual time
			synctest.Wait()
			if w.on.Load() != step.on {
				t.Fatalf("after step %+v: on = %v", step, w.on.Load())
			}
		}
		w.enable(10, time.Second, time.Now())
		w.stop()
		if w.on.Load() {
			t.Error("the watch is on after stop")
		}
	})
}

// The highest rate that any watcher requests applies for as long as that watcher renews it. Events beyond the rate are
// reported as lost. The first burst may be one second's worth.
func TestWatch_LimitsRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var losses atomic.Int64
		w := watch{lost: func(n int64) { losses.Add(n) }}
		defer w.stop()
		second := func(n int) (admitted int) {
			for range 10 {
				admitted += w.admit(n, time.Now())
				time.Sleep(100 * time.Millisecond)
			}
			return admitted
		}
		for _, step := range []struct{ rate, admitted int }{{20, 20 + 18}, {500, 500 + 450}, {20, 500 + 450}} {
			losses.Store(0)
			w.enable(step.rate, 5*time.Second, time.Now())
			if admitted := second(1000); admitted != step.admitted {
				t.Errorf("rate %d: %d of 10000 events were admitted", step.rate, admitted)
			}
			time.Sleep(time.Second) // virtual time
			synctest.Wait()
			if n := int(losses.Load()); n != 10_000-step.admitted {
				t.Errorf("%d events were reported lost, want %d", n, 10_000-step.admitted)
			}
		}
		time.Sleep(5 * time.Second)
		w.enable(20, 5*time.Second, time.Now())
		if admitted := second(1000); admitted != 20+18 {
			t.Errorf("after the faster watch expired, %d events were admitted, want 38", admitted)
		}
		time.Sleep(time.Second)
		losses.Store(0)
		if admitted := second(1); admitted != 10 || losses.Load() != 0 {
			t.Errorf("of ten events in a second, %d were admitted and %d reported lost; want 10 and 0",
				admitted, losses.Load())
		}
	})
}

// The rate is granted in tenths of a second. No event is lost to rounding, even if a tenth of the rate has no exact
// binary representation.
func TestWatch_RateHasNoRoundingError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, perSecond := range []int{10, 90, 170, 350, 670, 1900, 99_990, 100_000} {
			w := watch{lost: func(int64) {}}
			w.enable(perSecond, time.Hour, time.Now())
			w.admit(perSecond, time.Now())
			for i := range 1000 {
				tenths := i%10 + 1
				time.Sleep(time.Duration(tenths) * 100 * time.Millisecond) // virtual time
				if got := w.admit(1_000_000, time.Now()); got != tenths*perSecond/10 {
					t.Fatalf("rate %d: after %d tenths of a second, %d events were admitted", perSecond, tenths, got)
				}
			}
			w.stop()
		}
	})
}
