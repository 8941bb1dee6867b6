package coordinator_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/events/cutoff"
	"dht/events/intent"
	"dht/nodes/coordinator"
	"dht/nodes/nodetest"
	"dht/nodes/replica"
)

// In these tests android changes l1, the primary, and m1 from "old" to "new". An unordered transaction also reads l2.

var threeCopies = nodetest.Three(1, 3)

// change reads a key, and returns a change that applies only if the key stays as it is.
func (n *network) change(kind events.Update, key, value string) coordinator.Change {
	c := coordinator.Change{Read: n.run(events.OpGet, put(key, "")), Write: update(kind, key, value)}
	c.Write.If = events.IfAbsent
	if c.Read.Status == events.StatusFound {
		c.Write.If = events.IfVersion
		c.Write.Before = c.Read.Version
	}
	return c
}

// changes stores the old values, and returns a transaction whose intents get the given state.
func (n *network) changes(state intent.State) []coordinator.Change {
	n.set("old", "l1", "m1", "l2")
	all := []coordinator.Change{n.change(events.UpdateSet, "m1", "new"), n.change(events.UpdateSet, "l1", "new")}
	all[0].Retried = state == intent.Pending
	if state == intent.Unordered {
		all = append(all, n.change(events.UpdateRead, "l2", ""))
	}
	return all
}

// commit is a transaction in progress.
type commit struct {
	t        *testing.T
	replies  chan error
	released chan struct{}
}

func (n *network) begin(changes []coordinator.Change, level events.Level) commit {
	c := commit{t: n.t, replies: make(chan error, 2), released: make(chan struct{})}
	n.android().Commit(slices.Clone(changes), level, func(err error) { c.replies <- err }, func() { close(c.released) })
	return c
}

// want waits for the end of the transaction, which must have replied exactly once.
func (c commit) want(want error) {
	c.t.Helper()
	<-c.released
	if len(c.replies) != 1 {
		c.t.Fatalf("got %d replies, want 1", len(c.replies))
	}
	if err := <-c.replies; !errors.Is(err, want) {
		c.t.Errorf("the commit returned %v, want %v", err, want)
	}
}

// resolve has mac resolve the intents of keys.
func (n *network) resolve(keys ...string) {
	n.t.Helper()
	for _, key := range keys {
		if err := n.byName["mac"].ResolveAndWait(key); err != nil {
			n.t.Errorf("resolve %s: %v", key, err)
		}
	}
}

// plant stores an intent that changes key from "old" to "new".
func (n *network) plant(key string, id events.Version, state intent.State) {
	in := intent.Intent{
		Transaction: id,
		State:       state,
		Primary:     []byte("l1"),
		Undo:        update(events.UpdateSet, "", "old"),
		Redo:        update(events.UpdateSet, "", "new"),
	}
	if key == "l1" {
		in.Secondaries = [][]byte{[]byte("m1")}
	}
	r := update(events.UpdateSet, key, string(in.Encode()))
	r.Expires = events.IntentExpires
	r.Raw = true
	n.run(events.OpUpdate, r)
}

// While one step is unanswered, a transaction takes no step that depends on it, and replies only if it has committed.
func TestCommit_OrderOfSteps(t *testing.T) {
	for _, tt := range []struct {
		state      intent.State
		held, sent string
		replied    bool
	}{
		{intent.Pending, "lock l1", "lock l1", false},
		{intent.Pending, "lock m1", "lock l1, lock m1", false},
		{intent.Pending, "commit l1", "commit l1, lock l1, lock m1", false},
		{intent.Pending, "release m1", "commit l1, lock l1, lock m1, release m1", true},
		{intent.Unordered, "lock l1", "lock l1, lock m1", false},
		{intent.Unordered, "lock m1", "lock l1, lock m1", false},
		{intent.Unordered, "get l2", "get l2, lock l1, lock m1", false},
		{intent.Unordered, "commit l1", "commit l1, get l2, lock l1, lock m1", false},
		{intent.Staged, "lock l1", "lock l1, lock m1", false},
		{intent.Staged, "lock m1", "lock l1, lock m1", false},
		{intent.Staged, "commit l1", "commit l1, lock l1, lock m1", true},
		{intent.Staged, "release m1", "commit l1, lock l1, lock m1, release m1", true},
	} {
		inNetwork(t, fmt.Sprint(tt.state, "/", tt.held), threeCopies, func(n *network) {
			changes := n.changes(tt.state)
			n.inject(faults{tt.held: once(hold)})
			c := n.begin(changes, events.LevelQuorum)
			m := n.next()
			n.check("steps", n.sent(), tt.sent)
			if replied := len(c.replies) > 0; replied != tt.replied {
				n.t.Fatalf("replied = %t, want %t", replied, tt.replied)
			}

			if tt.replied { // the caller may reuse its buffers
				for _, change := range changes {
					clear(change.Write.Key)
					clear(change.Write.Value)
				}
			}
			deliver(m)
			c.want(nil)
			n.check("keys", n.stored("l1", "m1"), "new new")
		})
	}
}

// Whichever messages fail, the reply agrees with what the keys hold once their intents are resolved.
func TestCommit_MessagesFail(t *testing.T) {
	const pending, unordered, staged = intent.Pending, intent.Unordered, intent.Staged
	aborted, unknown := coordinator.ErrAborted, events.ErrUnknown
	for i, tt := range []struct {
		state          intent.State
		faults         faults
		err            error
		left, resolved string
	}{
		{pending, faults{"lock m1": lose}, aborted, "old old", "old old"},
		{pending, faults{"lock m1": loseReply}, aborted, "old pending", "old old"},
		{pending, faults{"commit l1": lose}, unknown, "pending pending", "old old"},
		{pending, faults{"commit l1": loseReply}, unknown, "committed pending", "new new"},
		{pending, faults{"release m1": lose}, nil, "committed pending", "new new"},
		{unordered, faults{"lock l1": loseReply}, aborted, "unordered old", "old old"},
		{unordered, faults{"get l2": lose, "prepare": lose}, events.ErrOwnerOffline, "old old", "old old"},
		{unordered, faults{"commit l1": lose}, unknown, "unordered unordered", "old old"},
		{staged, faults{"lock m1": refuse(events.ErrRefused)}, events.ErrRefused, "old old", "old old"},
		{staged, faults{"lock m1": lose}, aborted, "old old", "old old"},
		{staged, faults{"lock m1": loseReply}, aborted, "old old", "old old"},
		{staged, faults{"lock l1": lose}, aborted, "old old", "old old"},
		{staged, faults{"lock l1": loseReply}, aborted, "old old", "old old"},
		{staged, faults{"lock": lose}, aborted, "old old", "old old"},
		{staged, faults{"lock": lose, "get": lose, "prepare": lose}, unknown, "old old", "old old"},
		{staged, faults{"lock m1": loseReply, "fence l1": lose}, unknown, "staged staged", "new new"},
		{staged, faults{"lock m1": loseReply, "release l1": lose}, unknown, "staged staged", "new new"},
		{staged, faults{"lock m1": loseReply, "release m1": lose}, aborted, "old staged", "old old"},
		{staged, faults{"commit l1": lose}, nil, "staged staged", "new new"},
		{staged, faults{"release m1": lose}, nil, "committed staged", "new new"},
	} {
		inNetwork(t, fmt.Sprint(i), threeCopies, func(n *network) {
			changes := n.changes(tt.state)
			n.inject(tt.faults)
			n.begin(changes, events.LevelQuorum).want(tt.err)
			n.check("after the commit", n.stored("l1", "m1"), tt.left)
			n.resolve("l1", "m1")
			n.check("once resolved", n.stored("l1", "m1"), tt.resolved)
		})
	}
}

// Other nodes write the keys, or resolve the transaction, while one of its messages is on the way.
func TestCommit_OthersInterfere(t *testing.T) {
	const pending, unordered, staged = intent.Pending, intent.Unordered, intent.Staged
	aborted, conflict, unknown := coordinator.ErrAborted, coordinator.ErrConflict, events.ErrUnknown
	resolve := func(n *network) { n.resolve("m1", "l1") }
	write := func(n *network) { n.set("other", "l2") }
	lock := func(n *network) { n.plant("l2", n.Nodes["mac"].Clock.Next(), pending) }
	recordCommit := func(n *network) {
		in, _ := intent.Parse(n.run(events.OpGet, events.Request{Key: []byte("l1"), Raw: true}).Value)
		n.plant("l1", in.Transaction, intent.Committed)
	}
	for i, tt := range []struct {
		state     intent.State
		faults    faults
		meanwhile func(*network)
		err       error
		want      string
	}{
		{pending, faults{"lock m1": hold}, resolve, aborted, "old old"},
		{pending, faults{"commit l1": hold}, resolve, aborted, "old old"},
		{pending, faults{"release m1": hold}, func(n *network) { n.set("later", "m1") }, nil, "new later"},
		{unordered, faults{"lock l1": hold}, resolve, conflict, "old old"},
		{unordered, faults{"commit l1": hold}, resolve, aborted, "old old"},
		{unordered, faults{"lock m1": hold}, write, conflict, "old old"},
		{unordered, faults{"lock m1": hold}, lock, conflict, "old old"},
		{staged, faults{"lock l1": hold}, resolve, conflict, "old old"},
		{staged, faults{"lock m1": hold}, resolve, conflict, "old old"},
		{staged, faults{"commit l1": hold}, resolve, nil, "new new"},
		{staged, faults{"lock m1": loseReply, "fence l1": hold}, resolve, unknown, "new new"},
		{staged, faults{"lock l1": loseReply, "fence l1": hold}, resolve, unknown, "new new"},
		{staged, faults{"lock m1": loseReply, "fence l1": hold}, recordCommit, nil, "new new"},
		{staged, faults{"lock m1": loseReply, "release l1": hold}, resolve, unknown, "new new"},
	} {
		inNetwork(t, fmt.Sprint(i), threeCopies, func(n *network) {
			changes := n.changes(tt.state)
			n.inject(tt.faults)
			c := n.begin(changes, events.LevelQuorum)
			m := n.next()
			tt.meanwhile(n)
			deliver(m)
			c.want(tt.err)
			n.check("keys", n.stored("l1", "m1"), tt.want)
		})
	}
}

// Keys that are absent, or that are only read, cannot prove that another node has not committed the transaction.
func TestStaged_NoProofOfAbort(t *testing.T) {
	inNetwork(t, "read", threeCopies, func(n *network) {
		n.set("old", "l1")
		read := n.change(events.UpdateRead, "l1", "")
		read.Lock = true
		changes := []coordinator.Change{read, n.change(events.UpdateSet, "m1", "new")}
		n.inject(faults{"lock m1": loseReply, "fence l1": hold})
		c := n.begin(changes, events.LevelQuorum)
		m := n.next()
		n.resolve("l1")
		deliver(m)
		c.want(events.ErrUnknown)
		n.check("keys", n.stored("l1", "m1"), "old new")
	})

	// The tombstone of a committed delete may have been purged, so even a key that is still absent proves nothing.
	inNetwork(t, "absent", threeCopies, func(n *network) {
		read := n.change(events.UpdateRead, "l1", "")
		read.Lock = true
		changes := []coordinator.Change{read, n.change(events.UpdateSet, "m1", "new")}
		n.inject(faults{"lock": lose})
		n.begin(changes, events.LevelQuorum).want(events.ErrUnknown)
	})
}

// A key that a transaction only reads must not have changed in any way, whether or not the transaction writes others.
func TestCommit_ValidatesReads(t *testing.T) {
	for name, meanwhile := range map[string]func(*network){
		"unchanged":  nil,
		"same value": func(n *network) { n.set("old", "l2") },
		"deleted":    func(n *network) { n.run(events.OpDelete, put("l2", "")) },
		"expired":    func(*network) { time.Sleep(200 * time.Millisecond) },
	} {
		for _, use := range []string{"alone", "read", "locked"} {
			inNetwork(t, name+"/"+use, threeCopies, func(n *network) {
				changes := n.changes(intent.Staged)
				expires := n.Now().UnixMilli() + 100
				n.run(events.OpPut, events.Request{Key: []byte("l2"), Value: []byte("old"), Expires: expires})
				read := n.change(events.UpdateRead, "l2", "")
				read.Lock = use == "locked"
				if use == "alone" {
					changes = nil
				}
				changes = append(changes, read)

				if meanwhile != nil {
					meanwhile(n)
					n.begin(changes, events.LevelQuorum).want(coordinator.ErrConflict)
					n.check("keys", n.stored("l1", "m1"), "old old")
					return
				}
				n.begin(changes, events.LevelQuorum).want(nil)
				a := n.run(events.OpGet, put("l2", ""))
				if string(a.Value) != "old" || a.Version != read.Read.Version || a.Expires != expires {
					n.t.Errorf("the key that was read is now %+v", a)
				}
			})
		}
	}
}

// A transaction that fails leaves all its keys as they were, also one that was absent.
func TestCommit_FailsWithoutEffect(t *testing.T) {
	tooLarge := make([]byte, events.MaxValue)
	for name, tt := range map[string]struct {
		spoil func(n *network, secondary, primary *events.Request)
		err   error
	}{
		"past its cutoff": {func(_ *network, r, _ *events.Request) { r.Cutoff = cutoff.Passed }, events.ErrLate},
		"long secondary":  {func(_ *network, r, _ *events.Request) { r.Value = tooLarge }, events.ErrTooLarge},
		"long primary":    {func(_ *network, _, r *events.Request) { r.Value = tooLarge }, events.ErrTooLarge},
		"watched key was set and deleted": {func(n *network, r, _ *events.Request) {
			r.Since = n.Nodes["mac"].Clock.Next()
			time.Sleep(time.Millisecond)
			n.set("other", "m1")
			n.run(events.OpDelete, put("m1", ""))
		}, coordinator.ErrConflict},
	} {
		for _, retried := range []bool{false, true} {
			inNetwork(t, fmt.Sprint(name, "/", retried), threeCopies, func(n *network) {
				changes := []coordinator.Change{
					n.change(events.UpdateSet, "m1", "new"),
					n.change(events.UpdateSet, "l1", "new"),
				}
				changes[0].Retried = retried
				tt.spoil(n, &changes[0].Write, &changes[1].Write)
				n.begin(changes, events.LevelQuorum).want(tt.err)
				n.check("keys", n.stored("l1", "m1"), "none none")
				if a := n.run(events.OpGet, put("l1", "")); a.Status == events.StatusFound {
					n.t.Error("l1 exists")
				}
			})
		}
	}
}

// The primary's intent grows when it records the commit. A transaction whose intent would not fit then locks nothing.
func TestCommit_LongestPrimary(t *testing.T) {
	for spare, want := range map[int]error{0: nil, -1: events.ErrTooLarge} {
		inNetwork(t, fmt.Sprint(spare), threeCopies, func(n *network) {
			changes := n.changes(intent.Pending)
			primary := &changes[1].Write
			primary.Value = make([]byte, events.MaxValue-1000)
			overhead := 0
			n.inject(faults{"lock l1": func(m *message) {
				in, _ := intent.Parse(m.reqs[0].Value)
				in.State = intent.Committed
				in = in.Halved()
				overhead = len(in.Encode()) - len(primary.Value)
				refuse(events.ErrRefused)(m)
			}})
			n.begin(changes, events.LevelQuorum).want(events.ErrRefused)

			n.inject(nil)
			primary.Value = make([]byte, events.MaxValue-overhead-spare)
			n.begin(changes, events.LevelQuorum).want(want)
			n.check("m1", n.stored("m1"), map[bool]string{true: "new", false: "old"}[want == nil])
		})
	}
}

// A lock needs at least a quorum. One that may race with a fence expires within 30 s, however long the timeout is.
func TestCommit_LevelAndCutoffOfLocks(t *testing.T) {
	for _, tt := range []struct {
		state       intent.State
		level, want events.Level
	}{
		{intent.Pending, events.LevelOne, events.LevelQuorum},
		{intent.Pending, events.LevelAll, events.LevelAll},
		{intent.Staged, events.LevelAll, events.LevelAll},
	} {
		inNetwork(t, fmt.Sprint(tt.state, "/", tt.level), threeCopies, func(n *network) {
			n.timeout = time.Minute
			n.start()
			n.allowGuests() // which would reach only a quorum
			changes := n.changes(tt.state)
			time.Sleep(time.Second) // until the keys are cold
			n.inject(faults{"lock m1": hold})
			c := n.begin(changes, tt.level)

			m := n.next()
			n.check("level", string(m.reqs[0].Level), string(tt.want))
			left := n.Nodes["mac"].Cutoffs.Until(m.reqs[0].Cutoff)
			if tt.state.LocksAtOnce() && left > 30*time.Second {
				n.t.Errorf("the lock is valid for %v", left)
			}
			deliver(m)
			c.want(nil)
		})
	}
}

// One copy has no fences, so a transaction whose map has changed to that since its reads locks its primary first.
func TestCommit_AtOneCopy(t *testing.T) {
	inNetwork(t, "", threeCopies, func(n *network) {
		changes := n.changes(intent.Staged)
		n.Change(nodetest.Three(2, 1))
		n.start()
		n.inject(faults{"lock l1": once(hold)})
		c := n.begin(changes, events.LevelQuorum)
		m := n.next()
		n.check("steps", n.sent(), "lock l1")
		lose(m)
		c.want(coordinator.ErrAborted)
	})
}

// A lock is never stored under another map than that of its transaction, whichever node owns the key.
func TestCommit_LockOfAnotherMap(t *testing.T) {
	for _, key := range []string{"a1", "m1"} {
		inNetwork(t, key, threeCopies, func(n *network) {
			lock := update(events.UpdateSet, key, "intent")
			lock.Raw = true
			lock.Fence = n.Nodes["android"].Clock.Next()
			lock.Map = n.Map.ID()
			n.Change(nodetest.Three(2, 1))
			n.start()
			n.want(n.t, "android", events.OpUpdate, lock, string(events.ErrBusy))
			n.check("key", n.stored(key), "none")
		})
	}
}

// Listings show an intent as a key, so a transaction that deletes a key replies only after the release.
func TestCommit_DeleteRepliesAfterRelease(t *testing.T) {
	for _, kind := range []events.Update{events.UpdateDelete, events.UpdateSet} {
		inNetwork(t, string(kind), threeCopies, func(n *network) {
			changes := n.changes(intent.Staged)
			changes[0] = n.change(kind, "m1", "")
			if kind == events.UpdateSet {
				changes[0].Write.Expires = replica.Erased
			}
			n.inject(faults{"release m1": hold})
			c := n.begin(changes, events.LevelQuorum)
			m := n.next()
			if len(c.replies) > 0 {
				n.t.Error("the transaction has replied before the release")
			}
			deliver(m)
			c.want(nil)
			n.check("keys", n.stored("l1", "m1"), "new none")
		})
	}
}

// A transaction with more keys than it locks at once still writes all of them.
func TestCommit_ManyKeys(t *testing.T) {
	inNetwork(t, "", threeCopies, func(n *network) {
		var changes []coordinator.Change
		var keys []string
		for i := range 260 {
			keys = append(keys, spreadKey(i))
			changes = append(changes, coordinator.Change{Write: update(events.UpdateSet, keys[i], "new")})
		}
		n.begin(changes, events.LevelQuorum).want(nil)
		n.check("keys", n.stored(keys...), strings.TrimSpace(strings.Repeat("new ", len(keys))))
	})
}

// A guest that gets no answer to its lock may count the key as locked only if it finds its own intent there.
func TestCommit_GuestGetsNoAnswer(t *testing.T) {
	write := func(n *network) { n.set("other", "m1") }
	lock := func(n *network) { n.plant("m1", n.Nodes["mac"].Clock.Next(), intent.Pending) }
	for name, tt := range map[string]struct {
		offer     func(*message)
		meanwhile func(*network)
		err       error
		want      string
	}{
		"the lock was stored":   {loseReply, func(*network) {}, nil, "new new"},
		"the lock was lost":     {lose, func(*network) {}, nil, "new new"},
		"another client wrote":  {lose, write, coordinator.ErrAborted, "old other"},
		"another client locked": {lose, lock, coordinator.ErrAborted, "old pending"},
	} {
		inNetwork(t, name, threeCopies, func(n *network) {
			n.allowGuests()
			changes := n.changes(intent.Staged)
			time.Sleep(time.Second) // until the keys are cold
			n.inject(faults{"accept m1": once(tt.offer), "lock m1": hold})
			c := n.begin(changes, events.LevelQuorum)
			m := n.next()
			tt.meanwhile(n)
			deliver(m)
			c.want(tt.err)
			n.check("keys", n.stored("l1", "m1"), tt.want)
		})
	}
}

// A node that meets an intent decides by the primary, touches no intent of another transaction, and stops at a failure
// before it removes what the next node needs to decide in the same way.
func TestResolve(t *testing.T) {
	for _, tt := range []struct {
		before string // l1 and m1: "old", or the state of an intent, with a * if that is another transaction's
		key    string
		lost   string
		after  string
	}{
		{"old old", "l1", "", "old old"},
		{"old pending", "m1", "", "old old"},
		{"pending pending", "m1", "", "old old"},
		{"pending pending", "m1", "release l1", "pending pending"},
		{"pending pending*", "l1", "", "old pending"},
		{"unordered unordered", "l1", "", "old old"},
		{"committed* pending", "m1", "", "committed old"},
		{"committed pending*", "l1", "", "new pending"},
		{"committed pending", "m1", "", "committed new"},
		{"committed pending", "l1", "", "new new"},
		{"committed pending", "m1", "get l1", "committed pending"},
		{"committed pending", "l1", "get m1", "committed pending"},
		{"committed pending", "l1", "release m1", "committed pending"},
		{"staged staged", "m1", "", "new new"},
		{"staged old", "l1", "", "old old"},
		{"old staged", "m1", "", "old old"},
		{"staged staged*", "l1", "", "old staged"},
		{"staged staged", "m1", "fence l1", "staged staged"},
		{"staged staged", "l1", "fence m1", "staged staged"},
		{"staged staged", "l1", "commit l1", "staged staged"},
		{"staged staged", "l1", "release m1", "committed staged"},
	} {
		inNetwork(t, fmt.Sprint(tt), threeCopies, func(n *network) {
			n.set("old", "l1", "m1")
			clock := n.Nodes["mac"].Clock
			ids := map[bool]events.Version{false: clock.Next(), true: clock.Next()}
			for i, text := range strings.Fields(tt.before) {
				if state, isOther := strings.CutSuffix(text, "*"); state != "old" {
					n.plant([]string{"l1", "m1"}[i], ids[isOther], intent.State(state))
				}
			}

			n.inject(faults{tt.lost: lose, "prepare": lose}) // so that android cannot coordinate a get itself
			if err := n.android().ResolveAndWait(tt.key); (err != nil) != (tt.lost != "") {
				n.t.Errorf("got %v, want an error only if a message is lost", err)
			}
			n.check("keys", n.stored("l1", "m1"), tt.after)
		})
	}
}

// Only its expiry time makes a record an intent. A client's value stays, whatever it looks like.
func TestResolve_LeavesValues(t *testing.T) {
	inNetwork(t, "", threeCopies, func(n *network) {
		in := intent.Intent{Primary: []byte("l1"), State: intent.Committed, Redo: update(events.UpdateSet, "", "new")}
		n.set(string(in.Encode()), "l1")
		n.resolve("l1")
		n.check("key", n.stored("l1"), string(in.Encode()))
	})
}

// One copy has no fences, so a missing lock does not abort a staged transaction while keys are still moving.
func TestResolve_MissingLockWhileKeysMove(t *testing.T) {
	inNetwork(t, "", threeCopies, func(n *network) {
		n.set("old", "l1", "m1")
		n.plant("l1", n.Nodes["mac"].Clock.Next(), intent.Staged)
		n.Change(nodetest.Three(2, 1))
		n.start()
		if err := n.android().ResolveAndWait("l1"); !errors.Is(err, events.ErrBusy) {
			n.t.Errorf("got %v, want ErrBusy", err)
		}
		n.check("keys", n.stored("l1", "m1"), "staged old")
	})
}
