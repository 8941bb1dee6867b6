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
