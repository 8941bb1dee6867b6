package goclients

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redis/redis_rate/v10"
	"github.com/go-redsync/redsync/v4"
	goredis2 "github.com/go-redsync/redsync/v4/redis/goredis/v9"
	goredis "github.com/redis/go-redis/v9"
)

// Locks and limiters are scripts: eight clients at once, through three nodes.

// eight runs do for each of eight clients.
func eight(t *testing.T, do func(rdb *goredis.Client) error) {
	t.Helper()
	n := start(t)
	var wait sync.WaitGroup
	for i := range 8 {
		rdb := goredis.NewClient(&goredis.Options{Addr: n.addr(rules[i%len(rules)].node)})
		defer rdb.Close()
		wait.Go(func() {
			if err := do(rdb); err != nil {
				t.Error(err)
			}
		})
	}
	wait.Wait()
}

// inside notes who holds a lock.
type inside struct{ now, times atomic.Int64 }

func (in *inside) visit(t *testing.T) {
	if in.now.Add(1) != 1 {
		t.Error("two have the lock")
	}
	time.Sleep(time.Millisecond) // the work that is to be done alone
	in.now.Add(-1)
	in.times.Add(1)
}

func TestRedsync(t *testing.T) {
	var in inside
	eight(t, func(rdb *goredis.Client) error {
		lock := redsync.New(goredis2.NewPool(rdb)).NewMutex("l-sync", redsync.WithTries(1000),
			redsync.WithRetryDelay(5*time.Millisecond), redsync.WithExpiry(time.Minute))
		for range 3 {
			if err := lock.Lock(); err != nil {
				return err
			}
			in.visit(t)
			if ok, err := lock.Extend(); !ok || err != nil {
				t.Errorf("extended: %v, %v", ok, err)
			}
			if ok, err := lock.Unlock(); !ok || err != nil {
				t.Errorf("unlocked: %v, %v", ok, err)
			}
		}
		return nil
	})
	if in.times.Load() != 24 {
		t.Errorf("%d times", in.times.Load())
	}
}

func TestRedislock(t *testing.T) {
	var in inside
	eight(t, func(rdb *goredis.Client) error {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		patient := &redislock.Options{RetryStrategy: redislock.LinearBackoff(5 * time.Millisecond)}
		for range 3 {
			lock, err := redislock.New(rdb).Obtain(ctx, "m-lock", time.Minute, patient)
			if err != nil {
				return err
			}
			in.visit(t)
			if ttl, err := lock.TTL(ctx); ttl < time.Second || err != nil {
				t.Errorf("it lasts for %v, %v", ttl, err)
			}
			if err := errors.Join(lock.Refresh(ctx, time.Minute, nil), lock.Release(ctx)); err != nil {
				return err
			}
		}
		return nil
	})
	if in.times.Load() != 24 {
		t.Errorf("%d times", in.times.Load())
	}
}

func TestRedisRate(t *testing.T) {
	var allowed atomic.Int64
	eight(t, func(rdb *goredis.Client) error {
		for range 5 {
			result, err := redis_rate.NewLimiter(rdb).Allow(t.Context(), "visits", redis_rate.PerHour(10))
			if err != nil {
				return err
			}
			allowed.Add(int64(result.Allowed))
		}
		return nil
	})
	if allowed.Load() != 10 {
		t.Errorf("%d of 40 visits are allowed, want 10", allowed.Load())
	}
}
