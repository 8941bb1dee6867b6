package runcmd

import (
	"context"
	"errors"
	"slices"
	"time"

	"dht/client"
	"dht/events"
	"dht/events/util/sleep"
)

// A program that uses the cluster may fail its trials only because its node is restarting or cut off. If the old
// variables then work, they seem to be the cure, and a correct edit would stay without effect.

// outageCheckInterval is the pause between the checks for the end of an outage. It gives a watch time to catch up.
const outageCheckInterval = 10 * time.Second

// outageWait reports whether there was an outage between a given time and now. If so, it first waits for its end.
type outageWait func(ctx context.Context, since time.Time) bool

// outageCheck is an [outageWait] that runs in the background. The zero value is one that was never started.
type outageCheck struct {
	found  <-chan bool // receives the result, and is then closed
	cancel context.CancelFunc
}

// start begins a check, whose result includes that of an earlier one. The caller must stop both.
func (wait outageWait) start(since time.Time, earlier outageCheck) outageCheck {
	ctx, cancel := context.WithCancel(context.Background())
	found := make(chan bool, 1)

	go func() {
		defer close(found)
		found <- wait(ctx, since) || earlier.result(ctx)
	}()
	return outageCheck{found: found, cancel: cancel}
}

// result waits for the check, and reports whether it has found an outage.
func (c outageCheck) result(ctx context.Context) bool {
	if c.found == nil {
		return false
	}

	select {
	case found := <-c.found:
		return found
	case <-ctx.Done():
		return false
	}
}

// stop cancels the check, and waits for it.
func (c outageCheck) stop() {
	if c.found != nil {
		c.cancel()
		<-c.found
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

	return o.awaitEnd(ctx, func() (*time.Time, []client.NodeStatus) {
		w := f.latest.Load()
		nodes, err := w.client.Status(ctx)
		if errors.Is(err, events.ErrUnreachable) {
			return nil, nil // the watch is behind, but may not have noticed yet
		}
		return w.currentSince.Load(), nodes
	})
}

// outage collects the evidence that the cluster was unavailable to a program.
type outage struct {
	since time.Time // when the keys changed
	local []string  // the nodes of this machine

	found bool
}

// awaitEnd waits until no outage is in progress, and reports whether there was one. observe returns the arguments of
// [outage.continues].
func (o *outage) awaitEnd(ctx context.Context, observe func() (*time.Time, []client.NodeStatus)) bool {
	// Look at once, because a node that has only stalled shows no trace of that afterwards.
	o.continues(observe())

	for sleep.For(ctx, outageCheckInterval) == nil {
		if !o.continues(observe()) {
			return o.found
		}
	}
	return false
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
