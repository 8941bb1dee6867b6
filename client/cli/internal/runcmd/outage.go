package runcmd

import (
	"context"
	"slices"
	"sync"
	"time"

	"dht/client"
	"dht/events/util/sleep"
)

// A program that uses the cluster may fail its trials only because its node is restarting or cut off. If that ends just
// before the old variables are tried, they seem to be the cure, and a correct edit would stay without effect.

// outageCheckDelay is how long the old variables run before the check for an outage, so that a watch can catch up.
const outageCheckDelay = 10 * time.Second

// outageCheck reports whether an outage of the cluster, or of one of its nodes, has ended since a given time.
type outageCheck func(ctx context.Context, since time.Time) bool

// start runs the check after outageCheckDelay, and sends its result on found. The caller must call stop.
func (check outageCheck) start(since time.Time) (found <-chan bool, stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	result := make(chan bool, 1)

	var checking sync.WaitGroup
	checking.Go(func() {
		if sleep.For(ctx, outageCheckDelay) == nil {
			result <- check(ctx, since)
		}
	})

	return result, func() {
		cancel()
		checking.Wait()
	}
}

// outageEnded implements [outageCheck].
func (f *follower) outageEnded(ctx context.Context, since time.Time) bool {
	w := f.latest.Load()
	if caughtUp := w.caughtUp.Load(); caughtUp != nil && caughtUp.After(since) {
		return true
	}

	// At several copies, a watch does not notice the restart of one node, but the clients of that node do.
	nodes, _ := w.client.Status(ctx) // without an answer, no outage is known to have ended
	return slices.ContainsFunc(nodes, func(n client.NodeStatus) bool { return startedAfter(n, since) })
}

// startedAfter reports whether n has started after t. It uses the uptime, because the node's clock may differ.
func startedAfter(n client.NodeStatus, t time.Time) bool {
	return n.Up && time.Duration(n.Info.UptimeMS)*time.Millisecond < n.Heard.Sub(t)
}
