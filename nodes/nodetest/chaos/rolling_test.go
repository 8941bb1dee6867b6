//go:build unix

package chaos_test

import (
	"errors"
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/nodetest/needs"
)

// TestRollingRestart restarts one node after the other, gently, while clients use them. With
// one copy of each key those of the node that is away are offline; with three none is. What
// was under way as a node stopped or came back may be unknown, and nothing else fails.
func TestRollingRestart(t *testing.T) {
	needs.Time(t)
	for _, copies := range []int{1, 3} {
		t.Run(fmt.Sprint("copies = ", copies), func(t *testing.T) {
			c, l := newCluster(t, copies), newLoad(t)
			l.resting = 100
			l.think = 300 * time.Millisecond // nodes that are starved fail for that alone
			var restarts []fault
			l.run(c.doors(), c.awaitRecovery, func() []fault {
				restarts = c.restartEach(l.begun)
				return restarts
			})
			l.spares(c, copies, restarts)
		})
	}
}

// between is the time from one restart to the next, during which no request may fail.
const between = 1500 * time.Millisecond

// restartEach restarts every node, the next one a moment after the last one is ready.
func (c *cluster) restartEach(begun time.Time) (restarts []fault) {
	for i := range nodes {
		restarts = append(restarts, c.restartGently(i, begun))
	}
	return restarts
}

// restartGently restarts one node, after a period without faults.
func (c *cluster) restartGently(i int, begun time.Time) fault {
	pause(c.t.Context(), between)
	restart := fault{what: name(i) + " is restarted", from: time.Since(begun)}
	c.end(i, syscall.SIGTERM)
	c.start(i)
	c.awaitReady(i)
	restart.to = time.Since(begun)
	return restart
}

// spares wants that nothing failed but for a restart, and no key was offline but that of
// the node which was away. Who cannot reach a node, or finds it starting, asks another.
func (l *load) spares(c *cluster, copies int, restarts []fault) {
	m, err := c.client().Map(l.t.Context())
	if err != nil {
		l.t.Fatal(err)
	}
	for _, o := range slices.Concat(l.unknown, l.refused) {
		owner := m.NodeName(m.Owners([]byte(o.Key), nil)[0])
		offline := errors.Is(o.why, events.ErrOwnerOffline)
		excused := false
		for i, f := range restarts {
			meanwhile := time.Duration(o.Call) < f.to && time.Duration(o.Return) > f.from
			excused = excused || meanwhile && (!offline || copies == 1 && owner == name(i))
		}
		switch {
		case !excused:
			l.t.Errorf("asked after %v: %v: %v", time.Duration(o.Call), o, o.why)
		case !offline && !errors.Is(o.why, events.ErrUnreachable):
			l.t.Logf("asked after %v: %v: %v", time.Duration(o.Call), o, o.why)
		}
	}
}
