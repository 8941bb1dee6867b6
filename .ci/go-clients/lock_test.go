package goclients

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"
)

// rueidis's lock does not poll. A waiter is woken by the invalidation of a key that it has read in a script.
func TestRueidis_Lock(t *testing.T) {
	n := startWithBus(t)
	for _, noLoop := range []bool{false, true} {
		t.Run(fmt.Sprint("NOLOOP=", noLoop), func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			var holders atomic.Int32
			var clients sync.WaitGroup
			for _, node := range []string{"linux", "mac", "android"} {
				locker := newLocker(t, n.addr(node), noLoop)
				clients.Go(func() {
					for range 10 {
						held, release, err := locker.WithContext(ctx, t.Name())
						if err != nil {
							t.Errorf("lock through %s: %v", node, err)
							return
						}
						if holders.Add(1) > 1 {
							t.Error("two clients hold the lock")
						}
						c := locker.Client()
						if err := c.Do(held, c.B().Incr().Key(t.Name()).Build()).Error(); err != nil {
							t.Errorf("write under the lock: %v", err)
						}
						holders.Add(-1)
						release()
					}
				})
			}
			clients.Wait()
		})
	}
}

// newLocker returns a locker whose keys outlive the test, so that no expiry can wake a waiter.
func newLocker(t *testing.T, addr string, noLoop bool) rueidislock.Locker {
	locker, err := rueidislock.NewLocker(rueidislock.LockerOption{NoLoopTracking: noLoop, KeyValidity: time.Hour,
		TryNextAfter: 10 * time.Second,
		ClientOption: rueidis.ClientOption{InitAddress: []string{addr}, ForceSingleClient: true}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(locker.Close)
	return locker
}
