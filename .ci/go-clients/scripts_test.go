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

// Lock and rate-limiter libraries use Lua scripts. Each is tested with eight concurrent clients on three nodes.

// withEightClients calls do concurrently for eight clients.
func withEightClients(t *testing.T, do func(rdb *goredis.Client) error) {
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

// criticalSection counts the holders of a lock.
type criticalSection struct{ holders, entries atomic.Int64 }

func (section *criticalSection) enter(t *testing.T) {
	if section.holders.Add(1) != 1 {
		t.Error("two clients hold the lock")
	}
	time.Sleep(time.Millisecond) // the work that the lock protects
	section.holders.Add(-1)
	section.entries.Add(1)
}

func TestRedsync(t *testing.T) {
	var section criticalSection
	withEightClients(t, func(rdb *goredis.Client) error {
		lock := redsync.New(goredis2.NewPool(rdb)).NewMutex("l-sync", redsync.WithTries(1000),
			redsync.WithRetryDelay(5*time.Millisecond), redsync.WithExpiry(time.Minute))
		for range 3 {
			if err := lock.Lock(); err != nil {
				return err
			}
			section.enter(t)
			if ok, err := lock.Extend(); !ok || err != nil {
				t.Errorf("Extend = %v, %v; want true", ok, err)
			}
			if ok, err := lock.Unlock(); !ok || err != nil {
				t.Errorf("Unlock = %v, %v; want true", ok, err)
			}
		}
		return nil
	})
	if section.entries.Load() != 24 {
		t.Errorf("the lock was acquired %d times, want 24", section.entries.Load())
	}
}

func TestRedislock(t *testing.T) {
	var section criticalSection
	withEightClients(t, func(rdb *goredis.Client) error {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		retrying := &redislock.Options{RetryStrategy: redislock.LinearBackoff(5 * time.Millisecond)}
		for range 3 {
			lock, err := redislock.New(rdb).Obtain(ctx, "m-lock", time.Minute, retrying)
			if err != nil {
				return err
			}
			section.enter(t)
			if ttl, err := lock.TTL(ctx); ttl < time.Second || err != nil {
				t.Errorf("TTL = %v, %v; want at least a second", ttl, err)
			}
			if err := errors.Join(lock.Refresh(ctx, time.Minute, nil), lock.Release(ctx)); err != nil {
				return err
			}
		}
		return nil
	})
	if section.entries.Load() != 24 {
		t.Errorf("the lock was acquired %d times, want 24", section.entries.Load())
	}
}

func TestRedisRate(t *testing.T) {
	var allowed atomic.Int64
	withEightClients(t, func(rdb *goredis.Client) error {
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
