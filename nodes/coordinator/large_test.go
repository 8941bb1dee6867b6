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
	"dht/nodes/peers"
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

	// A value that is only deleted or only created is no reason to make its key the primary.
	inNetwork(t, "large values leave no room for the names", threeCopies, func(n *network) {
		nearLimit := strings.Repeat("x", events.MaxValue-2000)
		n.set(nearLimit, "l1")
		changes := append(creations(200, 1000), n.change(events.UpdateDelete, "l1", ""))
		n.begin(changes, events.LevelQuorum).want(nil)
		n.check("keys", n.stored("l1", string(changes[0].Write.Key)), "none new")

		changes = append(creations(200, 999), n.change(events.UpdateSet, "l1", nearLimit))
		n.begin(changes, events.LevelQuorum).want(nil)
		n.check("l1", n.stored("l1"), nearLimit)
	})

	inNetwork(t, "an old value is too large", threeCopies, func(n *network) {
		n.set(strings.Repeat("x", events.MaxValue), "l1")
		changes := append(creations(1, 2), n.change(events.UpdateSet, "l1", "new"))
		n.inject(nil)
		n.begin(changes, events.LevelQuorum).want(events.ErrTooLarge)
		n.check("steps", n.sent(), "")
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
			for i := range 1100 { // more than are resolved at a time
				keys = append(keys, fmt.Append(nil, "m", i))
				n.plant(string(keys[i]), id, intent.Pending)
			}

			n.inject(faults{"get l1": once(hold)})
			n.android().Proposer.Resolve(keys...)
			deliver(n.next())
			synctest.Wait()

			if reads := strings.Count(strings.Join(n.steps, ","), "get l1"); reads > 80 {
				n.t.Errorf("the primary was read %d times for %d keys", reads, len(keys))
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

// A large transaction that has committed needs no more time.
func TestResolve_LargeCommittedTransaction(t *testing.T) {
	inNetwork(t, "", nodetest.Three(1, 1), func(n *network) {
		n.inject(faults{"release": lose})
		n.begin(creations(3000, 5), events.LevelQuorum).want(nil)
		n.resolve("m0001")
		n.check("m0001", n.stored("m0001"), "new")
	})
}

// One read is a snapshot only as far as an owner reads at one moment, and is in order only within one message.
func TestBatch_GetTogether(t *testing.T) {
	for _, tt := range []struct {
		keys          int
		orderSuffices bool
		want          bool
	}{
		{events.MaxAtomicReads, false, true},
		{events.MaxAtomicReads + 1, false, false},
		{peers.MaxRequests, true, true},
		{peers.MaxRequests + 1, true, false},
	} {
		inNetwork(t, fmt.Sprint(tt.keys, tt.orderSuffices), threeCopies, func(n *network) {
			n.allowGuests()
			var keys [][]byte
			for i := range tt.keys {
				keys = append(keys, fmt.Append(nil, "m", i))
			}

			b := n.batch()
			got := b.GetTogether(keys, tt.orderSuffices, func() {
				for _, key := range keys {
					b.Submit(events.OpGet, events.Request{Key: key})
				}
				b.Wait()
			})
			if got != tt.want {
				n.t.Errorf("GetTogether() = %t, want %t", got, tt.want)
			}
		})
	}
}
