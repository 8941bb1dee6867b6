package feed_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/feed"
	"dht/nodes/placement"
)

// Most of these tests play the nodes of a cluster for a follower; see harness_test.go. put(n), deletion(n) and
// expiry(n) are votes for version n of one key. The nodes that are not passed to advance are silent meanwhile, and a
// stream breaks after four seconds of silence.

// At one copy, every vote is a change, and every gap in a stream is a loss.
func TestFollower_OneCopy(t *testing.T) {
	h, a, b, c := newHarness(t, 1)
	a.send(put(1), deletion(2), put(3), expiry(3))
	h.wantReports(changeOf(put(1)), changeOf(deletion(2)), changeOf(put(3)), changeOf(expiry(3)))

	// A marker shows the gap, although no later change comes.
	a.dropVotes(7)
	sendMarkers(a)
	h.wantReports(lossOf(7))

	b.restart()
	sendMarkers(b)
	h.wantReports(possibleLoss)

	// c may be silent for just under four seconds.
	h.advance(3750*time.Millisecond, a, b)
	h.wantNoReports()
	if until := h.CompleteUntil(); until != h.now+250*time.Millisecond {
		t.Errorf("complete until %v at %v", until, h.now)
	}

	// Then the loss goes on until it is back.
	h.advance(time.Minute, a, b)
	h.wantReports(ongoingLoss)
	sendMarkers(c)
	h.wantReports(possibleLoss)

	// The votes in the last message of a stream still count.
	c.next.Code = events.ErrStopped
	c.send(put(4))
	h.wantReports(changeOf(put(4)), ongoingLoss)
}

func TestFollower_LateMessagesProveNothing(t *testing.T) {
	h, a, b, c := newHarness(t, 1)

	// The link to c falls further and further behind: in each second it delivers a tenth of a second.
	for sent := h.now; h.now < time.Minute; sent += 100 * time.Millisecond {
		h.advance(time.Second, a, b)
		h.Receive(&c.next, sent, h.now)
	}
	h.wantReports(ongoingLoss)
}

// A leaf may be silent for 25 seconds.
func TestFollower_LeafMaySleepLonger(t *testing.T) {
	h, a, b, leaf := newHarness(t, 1)
	leaf.next.Interval = events.LeafInterval
	sendMarkers(leaf)

	h.advance(10*time.Second, a, b)
	if probes := h.Tick(h.now); len(probes) > 0 {
		t.Error("a leaf is woken between its markers")
	}
	h.advance(14*time.Second, a, b)
	h.wantNoReports()

	h.advance(5*time.Second, a, b)
	h.wantReports(ongoingLoss)
}

func TestFollower_ThreeCopiesNeedTwoStreams(t *testing.T) {
	h, a, b, c := newHarness(t, 3)

	// One node at a time may be away: first c, and later a.
	h.advance(time.Minute, a, b)
	sendFromEach(put(1), a, b)
	h.advance(time.Minute, a, b, c)
	h.advance(time.Minute, b, c)
	h.wantReports(changeOf(put(1)))

	// a returns just as b restarts. A write may have reached both, and be in neither stream.
	sendMarkers(a)
	b.restart()
	sendMarkers(b)
	h.wantReports(possibleLoss)

	// With two nodes away, the loss goes on until one returns.
	h.advance(time.Minute, a, b, c)
	h.advance(time.Minute, a)
	h.wantReports(ongoingLoss)
	sendMarkers(b)
	h.wantReports(possibleLoss)
}

func TestFollower_MapChanges(t *testing.T) {
	h, a, b, c := newHarness(t, 1)

	// Map 2 replaces c by d. Nothing is lost, because d's stream begins under map 1, and c announces that it has left.
	d := h.newNode("d")
	sendMarkers(d)
	a.next.Epoch = 2
	sendMarkers(a)
	if epoch, needed := h.NeedsMap(); epoch != 2 || !needed {
		t.Errorf("NeedsMap = %d, %v", epoch, needed)
	}
	h.SetMap(mapOf(t, 2, 1, "a", "b", "d"), settled, h.now)
	c.next.Epoch = 2
	sendMarkers(c)
	h.advance(time.Minute, a, b, d)
	h.wantNoReports()

	// Map 3 adds e, which has owned keys since before its stream began.
	e := h.newNode("e")
	e.next.Epoch = 3
	sendMarkers(e)
	h.SetMap(mapOf(t, 3, 1, "a", "b", "d", "e"), settled, h.now)
	h.wantReports(possibleLoss)

	// Map 4 removes e, which dies before it learns that.
	h.SetMap(mapOf(t, 4, 1, "a", "b", "d"), settled, h.now+time.Minute)
	h.advance(time.Minute, a, b, d)
	h.wantReports(possibleLoss)

	// a uses map 5, which the follower never gets.
	a.next.Epoch = 5
	h.advance(4*time.Second, a, b, d)
	h.wantReports(ongoingLoss)
}

func TestLearner_WaitsForAQuorum(t *testing.T) {
	h, a, b, c := newHarness(t, 3)

	// A node counts once. The second node makes a quorum, and the third adds nothing.
	a.send(put(1), put(1))
	h.wantNoReports()
	b.send(put(1))
	h.wantReports(changeOf(put(1)))
	c.send(put(1))
	h.wantNoReports()

	// Votes for one value add up only under the same ballot.
	a.send(put(2))
	b.send(withBallot(3, withKind(feed.Copy, put(2))))
	h.wantNoReports()
	a.send(withBallot(3, withKind(feed.Held, put(2))))
	h.wantReports(changeOf(put(2)))

	// A write that is replaced before it has a quorum is neither a change nor a loss.
	a.send(put(4))
	sendFromEach(put(5), b, c)
	h.advance(time.Minute, a, b, c)
	h.wantReports(changeOf(put(5)))
}

// Each write here gets only the vote of a.
func TestLearner_ReadsKeysThatVotesLeaveUndecided(t *testing.T) {
	h, a, b, _ := newHarness(t, 3)
	a.send(put(2))
	if keys := h.Undecided(h.now); len(keys) > 0 {
		t.Errorf("it reads %q without waiting for votes", keys)
	}

	// A read that finds an older value decides nothing, so the key is read again.
	h.advance(time.Second, a, b)
	h.answerRead(feed.State{Version: version(1), Live: true})
	h.wantNoReports()
	h.advance(time.Second, a, b)
	h.answerRead(feed.State{Version: version(2), Live: true})
	h.wantReports(changeOf(put(2)))

	// A tombstone confirms a delete even under a newer version.
	a.send(deletion(3))
	h.advance(time.Second, a, b)
	h.answerRead(feed.State{Version: version(4)})
	h.wantReports(changeOf(deletion(3)))

	// The read fails.
	a.send(put(5))
	h.advance(time.Second, a, b)
	h.answerRead(feed.State{Err: errors.New("offline")})
	h.wantReports(possibleLoss)

	// No read is answered for over ten seconds.
	a.send(put(6))
	h.advance(11*time.Second, a, b)
	h.wantReports(possibleLoss)
}

func TestLearner_CopiesAreNotChanges(t *testing.T) {
	h, a, b, c := newHarness(t, 3)

	// c catches up on an old value, and then an old tombstone is written back.
	c.send(withKind(feed.Copy, put(1)))
	sendFromEach(withKind(feed.Held, put(1)), a, b)
	sendFromEach(withBallot(3, withKind(feed.Held, deletion(3))), a, b, c)
	h.advance(time.Minute, a, b, c)
	h.wantNoReports()

	// A write is a change even if new owners report it before the old ones.
	sendFromEach(withKind(feed.Held, put(4)), a, b)
	c.send(put(4))
	h.wantReports(changeOf(put(4)))

	// Only c can have had this record, so the copies have completed its write.
	sendFromEach(withKind(feed.Copy, put(5)), a, b)
	h.wantReports(changeOf(put(5)))
}

// a gets a copy from c, whose stream is broken, and so may have had the vote for a new write.
func TestLearner_CopyThatMayHideAWrite(t *testing.T) {
	receiveCopy := func(h *harness, a, b *fakeNode) {
		h.advance(time.Minute, a, b)
		a.send(withKind(feed.Copy, put(1)))
		h.advance(4*time.Second, a, b)
	}

	t.Run("a subscriber that knows no versions gets a loss", func(t *testing.T) {
		h, a, b, _ := newHarness(t, 3)
		receiveCopy(h, a, b)
		h.wantReports(possibleLoss)
	})

	// Two writes have raced, and the loser has written the winner's tombstone back under a new version.
	t.Run("the tombstone of a key that was reported as deleted is no loss", func(t *testing.T) {
		h, a, b, _ := newHarness(t, 3)
		h.advance(time.Minute, a, b)
		sendFromEach(deletion(1), a, b)
		a.send(withKind(feed.Copy, deletion(3)))
		h.advance(time.Minute, a, b)
		h.wantReports(changeOf(deletion(1)))

		// Nor is it one when the learner forgets the key.
		other := withKind(feed.Held, put(4))
		for i := range 70_000 {
			other.Key = fmt.Append(nil, i)
			a.send(other)
		}
		h.wantNoReports()
	})

	t.Run("unless a put comes between them", func(t *testing.T) {
		h, a, b, _ := newHarness(t, 3)
		h.advance(time.Minute, a, b)
		sendFromEach(deletion(1), a, b)
		a.send(withKind(feed.Copy, deletion(3)))
		h.advance(4*time.Second, a, b)
		sendFromEach(put(2), a, b)
		h.advance(time.Second, a, b)
		h.wantReports(changeOf(deletion(1)), changeOf(put(2)), possibleLoss)
	})

	t.Run("a value of such a key is a loss", func(t *testing.T) {
		h, a, b, _ := newHarness(t, 3)
		h.advance(time.Minute, a, b)
		sendFromEach(deletion(1), a, b)
		a.send(withKind(feed.Copy, put(2)))
		h.advance(4*time.Second, a, b)
		h.wantReports(changeOf(deletion(1)), possibleLoss)
	})

	t.Run("one that knows that it lacks the version gets the change", func(t *testing.T) {
		h, a, b, _ := newHarnessWithLacks(t, 3, func(*feed.Change) bool { return true })
		receiveCopy(h, a, b)
		h.answerRead(feed.State{Version: version(1), Live: true})
		h.wantReports(changeOf(put(1)))
	})
}

// Neither repeated votes for an expiry nor the tombstone that records it are further changes.
func TestLearner_ExpiresOnce(t *testing.T) {
	h, a, b, c := newHarness(t, 3)
	sendFromEach(put(1), a, b, c)
	a.send(expiry(1))
	sendFromEach(expiry(1), a, b, c)
	for _, n := range []*fakeNode{a, b, c} {
		n.send(expiry(1), withKind(feed.Held, deletion(2)))
	}

	h.advance(time.Minute, a, b, c)
	h.wantReports(changeOf(put(1)), changeOf(expiry(1)))
}

func TestLearner_ReportsLossOnOverflow(t *testing.T) {
	const keys = 70_000 // the learner remembers 65,536
	h, a, _, _ := newHarness(t, 3)
	v := put(1)
	for i := range keys {
		v.Key = fmt.Append(nil, i)
		a.send(v)
	}
	h.wantReports(possibleLoss)
}

// Markers that take 400 ms to arrive are not late, but missing ones are.
func TestFollower_DistantNodeIsNotProbed(t *testing.T) {
	const trip, tick = 400 * time.Millisecond, 100 * time.Millisecond
	f := feed.NewFollower(feed.Handler{Behind: func(l feed.Loss) { t.Errorf("a loss: %+v", l) }}, nil)
	f.SetMap(mapOf(t, 1, 1, "a"), settled, 0)

	now := time.Second
	for ; now <= 10*time.Second; now += tick {
		if now%time.Second == 0 {
			f.Receive(&feed.Message{Node: "a", Stream: version(1), Epoch: 1}, now-trip, now)
			f.Start()
		}
		if probe := f.Tick(now); len(probe) > 0 {
			t.Fatalf("a probe at %v", now)
		}
	}

	if probe := f.Tick(now + 3*time.Second/2); len(probe) != 1 {
		t.Errorf("after a missing marker it probes %v", probe)
	}
}

func TestFollower_NeedsOnlyTheOwnersOfItsPrefix(t *testing.T) {
	h, a, b, c := newHarness(t, 1)

	// While a owns the prefix, the others may be away, even during a change of the map.
	h.adoptMap(pinnedTo(t, 2, "a"), a, b, c)
	h.advance(time.Minute, a)
	h.adoptMap(pinnedTo(t, 3, "a"), a)
	h.advance(time.Minute, a, b)
	h.wantNoReports()
	if h.CompleteUntil() <= h.now {
		t.Errorf("complete until %v at %v", h.CompleteUntil(), h.now)
	}

	// The prefix moves to b. a is needed until it has the new map, because it may go on writing under the old one.
	h.adoptMap(pinnedTo(t, 4, "b"), b)
	h.advance(time.Minute, b)
	h.wantReports(ongoingLoss)
	h.adoptMap(pinnedTo(t, 4, "b"), a)
	h.advance(time.Minute, b)
	h.wantReports(possibleLoss)

	// The follower skips map 5, which may have had another owner.
	h.adoptMap(pinnedTo(t, 6, "b"), b)
	h.wantReports(possibleLoss)

	// The prefix moves to c, which is still away.
	h.adoptMap(pinnedTo(t, 7, "c"), b)
	h.wantReports(ongoingLoss)
}

// A client may begin with a map that the cluster has left long ago. Its owners are not needed.
func TestFollower_BeginsWithAnOutdatedMap(t *testing.T) {
	f := feed.NewFollower(feed.Handler{}, []byte("k"))
	f.SetMap(mapOf(t, 1, 1, "a", "b"), settled, 0)
	f.Receive(&feed.Message{Node: "a", Stream: version(1), Epoch: 2}, 0, 0)
	f.Receive(&feed.Message{Node: "c", Stream: version(1), Epoch: 2}, 0, 0)

	f.SetMap(mapOf(t, 2, 3, "a", "b", "c"), settled, 0)
	if !f.Complete() {
		t.Error("two of three copies do not suffice")
	}
}

// The owner under the earlier map is needed too. Only b, the new owner, sends a stream.
func TestFollower_BeginsDuringAMove(t *testing.T) {
	for oldOwner, wantComplete := range map[string]bool{"a": false, "b": true} {
		f := feed.NewFollower(feed.Handler{}, []byte("k"))
		f.SetMap(pinnedTo(t, 2, "b"), []*placement.Map{pinnedTo(t, 1, oldOwner)}, 0)
		f.Receive(&feed.Message{Node: "b", Stream: version(1), Epoch: 2}, 0, 0)
		if got := f.Complete(); got != wantComplete {
			t.Errorf("keys move from %s to b, and only b is up: complete = %v", oldOwner, got)
		}
	}
}

// A value that expires while its key moves may have been replaced on another node, so only a read decides.
func TestLearner_ConfirmsTheExpiryOfAMovingKey(t *testing.T) {
	for name, test := range map[string]struct {
		read feed.State
		want []report
	}{
		"it was overwritten":                     {feed.State{Version: version(2), Live: true}, nil},
		"it was deleted before the subscription": {feed.State{Version: version(2)}, nil},
		"it has expired":                         {feed.State{Version: version(1)}, []report{changeOf(expiry(1))}},
	} {
		t.Run(name, func(t *testing.T) {
			h, a, b, c := newHarness(t, 1)
			a.send(withKind(feed.Unsure, expiry(1)))
			h.advance(time.Second, a, b, c)
			h.wantNoReports()

			h.answerRead(test.read)
			h.advance(time.Minute, a, b, c)
			h.wantReports(test.want...)
		})
	}
}

// Plain events have all keys with the prefix, even if one key was requested.
func TestFollower_ExactKey(t *testing.T) {
	h, a, _, _ := newHarness(t, 1)
	h.Exact = true
	otherKey := put(1)
	otherKey.Key = []byte("k.bak")

	a.send(otherKey, put(2))
	h.wantReports(changeOf(put(2)))
}
