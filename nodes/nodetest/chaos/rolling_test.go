//go:build unix

package chaos_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// TestRollingRestart restarts each node cleanly in turn, under load. With one copy, the keys of the stopped node are
// unavailable. With three, none are. Requests in flight during a restart may have unknown outcomes, and no others fail.
func TestRollingRestart(t *testing.T) {
	needs.Time(t)
	for _, copies := range []int{1, 3} {
		t.Run(fmt.Sprint("copies = ", copies), func(t *testing.T) {
			c, l := newCluster(t, copies), newLoad(t)
			l.coldKeys = 100
			l.think = 300 * time.Millisecond // a light load, because starved nodes fail requests anyway
			var restarts []fault
			l.run(c.endpoints(), c.awaitRecovery, func() []fault {
				restarts = c.restartEach(l.begun)
				return restarts
			})
			l.checkFailures(c, copies, restarts)
		})
	}
}

// restartInterval is the time from one restart to the next, during which no request may fail.
const restartInterval = 1500 * time.Millisecond

// restartEach restarts every node in turn, each shortly after the previous one is ready.
func (c *cluster) restartEach(begun time.Time) (restarts []fault) {
	for i := range nodes {
		restarts = append(restarts, c.restartGently(i, begun))
	}
	return restarts
}

// restartGently restarts one node, after a period without faults.
func (c *cluster) restartGently(i int, begun time.Time) fault {
	observer := c.client()
	defer observer.Close()
	pause(c.t.Context(), restartInterval)

	restart := fault{what: name(i) + " is restarted", from: time.Since(begun)}
	c.stop(i, syscall.SIGTERM)
	c.start(i)
	c.awaitReady(i)
	c.awaitNoticed(observer, i)
	restart.to = time.Since(begun)
	return restart
}

// awaitNoticed waits until every node counts node i as up. Until then its keys have two coordinators, whose writes of
// one key race.
func (c *cluster) awaitNoticed(observer *client.Client, i int) {
	missesIt := func(n client.NodeStatus) bool {
		hasNoLink := slices.ContainsFunc(n.Info.Links, func(l events.Link) bool {
			return l.To == name(i) && l.State == events.LinkDown
		})
		return n.Up && (hasNoLink || slices.Contains(n.Info.Down, name(i)))
	}

	noticed := eventually(c.t, startTimeout, func(ctx context.Context) bool {
		all, err := observer.Status(ctx)
		return err == nil && !slices.ContainsFunc(all, missesIt)
	})
	if !noticed {
		c.t.Errorf("some node still counts %s as down", name(i))
	}
}

// checkFailures checks that requests failed only during a restart, and that only the stopped node's keys were
// unavailable. A client that cannot reach a node, or finds it starting, uses another.
func (l *load) checkFailures(c *cluster, copies int, restarts []fault) {
	m, err := c.client().Map(l.t.Context())
	if err != nil {
		l.t.Fatal(err)
	}
	for _, o := range slices.Concat(l.unknown, l.refused) {
		owner := m.NodeName(m.Owners([]byte(o.Key), nil)[0])
		offline := errors.Is(o.why, events.ErrOwnerOffline)
		excused := false
		for i, f := range restarts {
			overlaps := time.Duration(o.Call) < f.to && time.Duration(o.Return) > f.from
			excused = excused || overlaps && (!offline || copies == 1 && owner == name(i))
		}
		switch {
		case !excused:
			l.t.Errorf("sent at %v: %v: %v", time.Duration(o.Call), o, o.why)
		case !offline && !errors.Is(o.why, events.ErrUnreachable):
			l.t.Logf("sent at %v: %v: %v", time.Duration(o.Call), o, o.why)
		}
	}
}
