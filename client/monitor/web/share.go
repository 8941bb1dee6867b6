package web

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/sync/semaphore"

	"dht/events"
)

// The memory limits for all clients together, and the amounts that one request reserves, in bytes.
const (
	forBodies = 64 << 20 // uploads in progress
	forWork   = 128 << 20

	workOfWrite   = 64 << 10 // plus the size of the value
	workOfRead    = events.MaxValue
	workOfListing = 4 << 20 // a page from each node
)

// A request waits up to waitForShare for memory. Meanwhile, stalled transfers are evicted every relieveAgain.
const (
	waitForShare = 2 * time.Second
	relieveAgain = 250 * time.Millisecond
)

// share is a memory limit that applies to all clients together.
type share struct {
	*semaphore.Weighted
	what    string
	relieve func()
}

func newShare(bytes int64, what string, relieve func()) share {
	return share{semaphore.NewWeighted(bytes), what, relieve}
}

// take reserves bytes, which the caller must release. It returns ErrBusy after waitForShare.
func (s share) take(ctx context.Context, bytes int64) error {
	if s.TryAcquire(bytes) {
		return nil
	}
	for begun := time.Now(); time.Since(begun) < waitForShare && ctx.Err() == nil; {
		s.relieve()
		if s.acquireWithin(ctx, relieveAgain, bytes) {
			return nil
		}
	}
	return fmt.Errorf("%w: too many %s in progress", events.ErrBusy, s.what)
}

func (s share) acquireWithin(ctx context.Context, d time.Duration, bytes int64) bool {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	return s.Acquire(ctx, bytes) == nil
}
