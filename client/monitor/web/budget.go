package web

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/sync/semaphore"

	"dht/events"
)

// The memory limits for all clients together, and the amounts that one request acquires, in bytes.
const (
	uploadMemory  = 64 << 20  // uploads in progress
	requestMemory = 128 << 20 // all other work of the API

	writeCost   = 64 << 10        // plus the size of the value
	readCost    = events.MaxValue // the size of a value is not known before it is read
	listingCost = 4 << 20         // a page from each node
)

// A request waits up to maxBudgetWait for memory. Meanwhile, every evictEvery, the server closes the connections that
// hold memory while their clients send or read nothing; see [connections.evictStalled].
const (
	maxBudgetWait = 2 * time.Second
	evictEvery    = 250 * time.Millisecond
)

// budget is a memory limit that applies to all clients together.
type budget struct {
	*semaphore.Weighted
	what         string // names the requests in the error
	evictStalled func()
}

func newBudget(bytes int64, what string, evictStalled func()) budget {
	return budget{semaphore.NewWeighted(bytes), what, evictStalled}
}

// take acquires bytes, which the caller must release. It returns ErrBusy after maxBudgetWait.
func (s budget) take(ctx context.Context, bytes int64) error {
	if s.TryAcquire(bytes) {
		return nil
	}

	for begun := time.Now(); time.Since(begun) < maxBudgetWait && ctx.Err() == nil; {
		s.evictStalled()
		if s.acquireWithin(ctx, evictEvery, bytes) {
			return nil
		}
	}
	return fmt.Errorf("%w: too many %s in progress", events.ErrBusy, s.what)
}

func (s budget) acquireWithin(ctx context.Context, d time.Duration, bytes int64) bool {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	return s.Acquire(ctx, bytes) == nil
}
