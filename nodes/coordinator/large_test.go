package coordinator_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/events/intent"
	"dht/nodes/coordinator"
	"dht/nodes/nodetest"
)

// A key whose old and new value do not fit into one intent still commits with the others, whichever message fails.
func TestCommit_LargeValues(t *testing.T) {
	before, after := strings.Repeat("o", 900_000), strings.Repeat("n", 900_000)
	for _, copies := range []events.Copies{1, 3} {
		for i, tt := range []struct {
			faults    faults
			err       error
			committed bool
		}{
			{nil, nil, true},
			{faults{"lock l1": loseReply}, coordinator.ErrAborted, false},
			{faults{"lock m1": loseReply}, coordinator.ErrAborted, false},
			{faults{"commit m1": lose}, events.ErrUnknown, false},
			{faults{"commit m1": loseReply}, events.ErrUnknown, true},
			{faults{"release l1": lose}, nil, true},
		} {
			inNetwork(t, fmt.Sprint(copies, "/", i), nodetest.Three(1, copies), func(n *network) {
				n.set("old", "l1")
				n.set(before, "m1")
				changes := []coordinator.Change{n.change(events.UpdateSet, "l1", "new"), n.change(events.UpdateSet, "m1", after)}
				n.inject(tt.faults)
				n.begin(changes, events.LevelQuorum).want(tt.err)

				n.resolve("l1", "m1")
				want := map[bool]string{false: "old " + before, true: "new " + after}[tt.committed]
				n.check("keys", n.stored("l1", "m1"), want)
			})
		}
	}
}

// creations returns a transaction that creates count keys, whose names have at least the given length.
func creations(count, length int) (changes []coordinator.Change) {
	for i := range count {
		write := update(events.UpdateSet, fmt.Sprintf("m%0*d", length-1, i), "new")
		write.If = events.IfAbsent
		changes = append(changes, coordinator.Change{Read: events.Answer{Status: events.StatusAbsent}, Write: write})
	}
	return changes
}

func TestCommit_SizeLimits(t *testing.T) {
	large := strings.Repeat("x", 900_000)

	inNetwork(t, "a large value leaves no room for the names", threeCopies, func(n *network) {
		n.set(large, "l1")
		changes := append(creations(200, 1000), n.change(events.UpdateDelete, "l1", ""))
		n.begin(changes, events.LevelQuorum).want(nil)
		n.check("keys", n.stored("l1", string(changes[0].Write.Key)), "none new")
	})

	inNetwork(t, "two large values are replaced", threeCopies, func(n *network) {
		n.set(large, "l1", "m1")
		changes := []coordinator.Change{n.change(events.UpdateSet, "l1", large), n.change(events.UpdateSet, "m1", large)}
		n.inject(nil)
		n.begin(changes, events.LevelQuorum).want(events.ErrTooLarge)
		n.check("steps", n.sent(), "")
	})

	inNetwork(t, "too many names", threeCopies, func(n *network) {
		n.inject(nil)
		n.begin(creations(1100, 1000), events.LevelQuorum).want(events.ErrTooLarge)
		n.check("steps", n.sent(), "")
	})

	// Any node may commit a staged transaction, so its primary needs both values.
	inNetwork(t, "a staged primary is not halved", threeCopies, func(n *network) {
		medium := strings.Repeat("x", 120_000)
		n.set(medium, "l1")
		changes := append(creations(140, 4), n.change(events.UpdateSet, "l1", medium))
		for i := range 140 {
			changes[i].Write.Key = append(changes[i].Write.Key, strings.Repeat("\x01", 1000)...) // six bytes each
		}
		n.begin(changes, events.LevelQuorum).want(events.ErrTooLarge)
	})
}

// The keys of one transaction share the read of its primary, which has all their names.
func TestResolve_SharesThePrimary(t *testing.T) {
	for name, tt := range map[string]struct {
		state intent.State
		want  string
	}{"committed": {intent.Committed, "new"}, "aborted": {"", "old"}} {
		inNetwork(t, name, nodetest.Three(1, 1), func(n *network) {
			id := n.Nodes["mac"].Clock.Next()
			if tt.state != "" {
				n.plant("l1", id, tt.state)
			}
			var keys [][]byte
			for i := range 200 {
				keys = append(keys, fmt.Append(nil, "m", i))
				n.plant(string(keys[i]), id, intent.Pending)
			}

			n.inject(faults{"get l1": once(hold)})
			n.android().Proposer.Resolve(keys...)
			deliver(n.next())
			synctest.Wait()

			if reads := strings.Count(strings.Join(n.steps, ","), "get l1"); reads != 1 {
				n.t.Errorf("the primary was read %d times, want once", reads)
			}
			for _, key := range keys {
				n.check(string(key), n.stored(string(key)), tt.want)
			}
		})
	}
}

// A transaction with thousands of keys gets more time to lock them, but not for ever.
func TestResolve_SparesALargeTransaction(t *testing.T) {
	for _, tt := range []struct {
		keys int
		age  time.Duration
		lost string // a node that falls silent
		err  error
	}{
		{1000, 0, "", coordinator.ErrAborted},
		{3000, 2 * time.Second, "", nil},
		{3000, 2 * time.Second, "android", coordinator.ErrAborted},
		{3000, 4 * time.Second, "", coordinator.ErrAborted},
		{3000, -time.Hour, "", coordinator.ErrAborted}, // the clock of its node is ahead
	} {
		inNetwork(t, fmt.Sprint(tt.keys, "/", tt.age, tt.lost), nodetest.Three(1, 1), func(n *network) {
			if tt.age < 0 {
				_ = n.android().Node.Clock.Admit(events.LastAt(n.Now().Add(-tt.age)))
			}
			n.inject(faults{"commit": once(hold)})
			c := n.begin(creations(tt.keys, 5), events.LevelQuorum)
			m := n.next()
			n.Advance(max(0, tt.age))
			for name, from := range n.Nodes {
				if name != "mac" && name != tt.lost {
					_ = n.Nodes["mac"].HandlePeerInfo(from.Info(), events.PathNATS)
				}
			}
			n.resolve("m0001")
			deliver(m)
			c.want(tt.err)
		})
	}
}
