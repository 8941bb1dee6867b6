package runcmd

import (
	"context"
	"slices"
	"sync"
	"time"

	"dht/client"
	"dht/events/util/sleep"
)

// A program that uses the cluster may fail its trials only because its node is restarting or cut off. If the old
// variables then work, they seem to be the cure, and a correct edit would stay without effect.

// outageCheckInterval is the pause before each check for the end of an outage. It gives a watch time to catch up.
const outageCheckInterval = 10 * time.Second

// outageWait reports whether there was an outage between a given time and now. If so, it first waits for its end.
type outageWait func(ctx context.Context, since time.Time) bool

// start waits in the background, and sends the result on found. The caller must call stop.
func (wait outageWait) start(since time.Time) (found <-chan bool, stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	result := make(chan bool, 1)

	var waiting sync.WaitGroup
	waiting.Go(func() { result <- wait(ctx, since) })

	return result, func() {
		cancel()
		waiting.Wait()
	}
}

// awaitOutageEnd implements [outageWait].
func (f *follower) awaitOutageEnd(ctx context.Context, since time.Time) bool {
	o := outage{since: since}
	if f.config != nil {
		for _, n := range f.app.LocalNodes(ctx, f.config) {
			o.local = append(o.local, n.Name)
		}
	}

	for sleep.For(ctx, outageCheckInterval) == nil {
		w := f.latest.Load()
		nodes, _ := w.client.Status(ctx) // if no node answers, the watch is behind too
		if !o.continues(w.currentSince.Load(), nodes) {
			return o.found
		}
	}
	return false
}

// outage collects the evidence that the cluster was unavailable to a program.
type outage struct {
	since time.Time // when the keys changed
	local []string  // the nodes of this machine

	found bool
}

// continues records the state of the watch and of the nodes, and reports whether an outage is in progress. currentSince
// is nil while the watch is behind.
func (o *outage) continues(currentSince *time.Time, nodes []client.NodeStatus) bool {
	ongoing := currentSince == nil
	ended := !ongoing && currentSince.After(o.since)

	// At several copies, a watch does not notice the absence of one node, but the clients of that node do.
	for _, n := range o.usedNodes(nodes) {
		uptime := time.Duration(n.Info.UptimeMS) * time.Millisecond
		switch {
		case !n.Up:
			ongoing = true
		case uptime < n.Heard.Sub(o.since):
			ended = true
		}
	}

	o.found = o.found || ongoing || ended
	return ongoing
}

// usedNodes returns the nodes to which the program may connect: those of this machine, or else all that store keys.
func (o *outage) usedNodes(nodes []client.NodeStatus) []client.NodeStatus {
	var local, storing []client.NodeStatus
	for _, n := range nodes {
		switch {
		case slices.Contains(o.local, n.Name):
			local = append(local, n)
		case n.Expected > 0 || n.Prefix:
			storing = append(storing, n)
		}
	}

	if len(local) > 0 {
		return local
	}
	return storing
}
