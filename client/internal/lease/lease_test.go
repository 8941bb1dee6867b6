package lease_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"dht/client/internal/lease"
	"dht/events"
)

// hold acquires a lease with a TTL of 10 s, in virtual time. Each write takes 1 s. Those sent after 5 s fail with err.
func hold(t *testing.T, slept *atomic.Int64, err error) context.Context {
	t.Helper()
	start, versions := time.Now(), events.NewClock(time.Now)
	key := lease.Key{
		Get: func(context.Context) ([]byte, events.Version, bool, error) {
			return nil, events.Version{}, false, events.ErrNotFound
		},
		Put: func(context.Context, []byte, events.Version) (events.Version, error) {
			if time.Since(start) > 5*time.Second {
				return events.Version{}, err
			}
			time.Sleep(time.Second)
			return versions.Next(), nil
		},
	}
	l, failure := lease.Acquire(t.Context(), key, lease.Options{TTL: 10 * time.Second,
		Elapsed: func() time.Duration { return time.Since(start) + time.Duration(slept.Load()) }})
	if failure != nil {
		t.Fatal(failure)
	}
	go l.KeepAlive(t.Context())
	return l.Context()
}

func TestLease_Lost(t *testing.T) {
	for _, tc := range []struct {
		failure, cause error
		after          time.Duration
	}{
		{events.ErrUnknown, events.ErrUnreachable, 11 * time.Second}, // 7 s after the renewal that was sent at 4 s
		{lease.ErrChanged, events.ErrConditionFailed, 6 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			ctx := hold(t, new(atomic.Int64), tc.failure)
			<-ctx.Done()
			if took, cause := time.Since(start), context.Cause(ctx); took != tc.after || !errors.Is(cause, tc.cause) {
				t.Errorf("ended after %v with %v, want %v and %v", took, cause, tc.after, tc.cause)
			}
		})
	}
}

func TestLease_EndsAtOnceAfterSleep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var slept atomic.Int64
		ctx := hold(t, &slept, nil)
		synctest.Wait()
		slept.Store(int64(time.Minute))
		if ctx.Err() == nil {
			t.Error("the lease's context is not done after the sleep")
		}
	})
}

// The key may get its TTL as soon as the write is sent, so a slow reply leaves the holder less time.
func TestLease_CountsFromTheSending(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		key := lease.Key{
			Get: func(context.Context) ([]byte, events.Version, bool, error) {
				return nil, events.Version{}, false, events.ErrNotFound
			},
			Put: func(context.Context, []byte, events.Version) (events.Version, error) {
				time.Sleep(4 * time.Second)
				return events.Version{1}, nil
			},
		}
		l, err := lease.Acquire(t.Context(), key, lease.Options{TTL: 10 * time.Second,
			Elapsed: func() time.Duration { return time.Since(start) }})
		if err != nil {
			t.Fatal(err)
		}
		if left := l.Remaining(); left > 6*time.Second {
			t.Errorf("the holder counts on %v, but the key can expire in 6s", left)
		}
	})
}

// While a renewal hangs, only a timer can end the lease for a holder that is already waiting on Done.
func TestLease_EndsWhileARenewalHangs(t *testing.T) {
	for _, tt := range []struct{ sleep, endsBy time.Duration }{
		{0, 7 * time.Second},
		{time.Minute, 3*time.Second + lease.MaxTimer}, // the machine sleeps at 3 s
	} {
		synctest.Test(t, func(t *testing.T) {
			var r register
			var slept atomic.Int64
			l := r.mustAcquire(t, func() time.Duration { return time.Duration(slept.Load()) })
			r.reply = func() error {
				<-t.Context().Done()
				return events.ErrUnknown
			}

			done := l.Context().Done()
			time.AfterFunc(3*time.Second, func() { slept.Store(int64(tt.sleep)) })
			go l.KeepAlive(t.Context())
			select {
			case <-done:
			case <-time.After(tt.endsBy + time.Millisecond):
				t.Errorf("with a sleep of %v, the lease has not ended after %v", tt.sleep, tt.endsBy)
			}
		})
	}
}

func TestLease_EndsWithItsRenewals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := new(register).mustAcquire(t, awake)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		l.KeepAlive(ctx)
		if l.Context().Err() == nil {
			t.Error("the holder goes on, although nothing renews the lease")
		}
	})
}
