package feed_test

import (
	"testing"
	"time"

	"dht/nodes/feed"
)

// tentative returns the vote of an owner whose clock has found version(n) expired.
func tentative(n int) feed.Vote {
	v := expiry(n)
	v.Tentative = true
	return v
}

// Two of three owners have found a value expired. What the third does decides whether it has.
func TestLearner_TentativeExpiry(t *testing.T) {
	expired := changeOf(expiry(1))
	for name, test := range map[string]struct {
		then func(h *harness, a, b, c *fakeNode)
		want []report
	}{
		"it agrees": {
			func(_ *harness, _, _, c *fakeNode) { c.send(tentative(1)) },
			[]report{expired},
		},
		"it has renewed the value": {
			func(_ *harness, a, _, c *fakeNode) {
				c.send(withKind(feed.Unsure, tentative(1)))
				sendFromEach(put(2), c, a)
			},
			[]report{changeOf(put(2))},
		},
		"a write has found the value expired": {
			func(_ *harness, a, b, _ *fakeNode) {
				a.send(expiry(1), put(2))
				b.send(expiry(1), put(2))
			},
			[]report{expired, changeOf(put(2))},
		},
		"a read finds no value": {
			func(h *harness, a, b, c *fakeNode) {
				h.advance(time.Second, a, b, c)
				h.answerRead(feed.State{Version: version(2)})
			},
			[]report{expired},
		},
		"a read finds a renewal": {
			func(h *harness, a, b, c *fakeNode) {
				h.advance(time.Second, a, b, c)
				h.answerRead(feed.State{Version: version(2), Live: true})
			},
			nil,
		},
		"a read leaves a tombstone": {
			func(_ *harness, a, b, _ *fakeNode) { sendFromEach(withKind(feed.Held, deletion(2)), a, b) },
			[]report{expired},
		},
		"it has deleted the value in time": {
			func(_ *harness, a, _, c *fakeNode) { sendFromEach(deletion(2), c, a) },
			[]report{changeOf(deletion(2))},
		},
	} {
		t.Run(name, func(t *testing.T) {
			h, a, b, c := newHarness(t, 3)
			sendFromEach(tentative(1), a, b)
			h.wantNoReports()

			test.then(h, a, b, c)
			h.wantReports(test.want...)
			h.advance(time.Minute, a, b, c)
			h.wantNoReports()
		})
	}
}

// A delete is no expiry, whatever vote precedes it, and whichever owners report it.
func TestLearner_DeleteAfterAnotherCandidate(t *testing.T) {
	t.Run("a put", func(t *testing.T) {
		h, a, b, c := newHarness(t, 3)
		a.send(put(1))
		sendFromEach(withKind(feed.Held, deletion(2)), b, c)
		h.wantReports(changeOf(deletion(2)))
	})

	t.Run("an expiry, and the last vote is for a copy", func(t *testing.T) {
		h, a, b, c := newHarness(t, 3)
		sendFromEach(tentative(1), a, b)
		c.send(deletion(2))
		a.send(withKind(feed.Copy, deletion(2)))
		h.wantReports(changeOf(deletion(2)))
	})
}

// A renewal that reaches a quorum only by being copied is no expiry either.
func TestLearner_CopiedRenewal(t *testing.T) {
	h, a, b, c := newHarness(t, 3)
	sendFromEach(tentative(1), a, b)
	sendFromEach(withKind(feed.Held, put(2)), c, a)
	h.wantReports(changeOf(put(2)))
}

// An owner that is away delays no expiry, and causes no read.
func TestLearner_ExpiryWithoutAnOwner(t *testing.T) {
	h, a, b, _ := newHarness(t, 3)
	h.advance(time.Minute, a, b)

	a.send(tentative(1))
	h.wantNoReports()
	b.send(tentative(1))
	h.wantReports(changeOf(expiry(1)))
}
