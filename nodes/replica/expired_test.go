package replica_test

import (
	"testing"
	"time"

	"dht/events"
	"dht/nodes/feed"
	"dht/nodes/replica"
)

// proposerOf is a proposer that has a request for one key.
type proposerOf struct {
	replica.LocalProposer
	key string
}

func (p proposerOf) IsProposing(key []byte) bool { return string(key) == p.key }

// With several copies, a clock does not decide an expiry, least of all on a node that may be renewing the value.
func TestExpired_SeveralCopies(t *testing.T) {
	for key, want := range map[string]feed.Kind{"idle": feed.Write, "renewed": feed.Unsure} {
		b := newFixture(t, "linux", cluster(1, 3))
		b.Guests().SetProposer(proposerOf{key: "renewed"})
		b.Feed = &feed.Source{Node: "linux", NewID: b.Clock.Next, Wake: func() {}}
		all := func([]byte) bool { return true }
		b.Feed.Subscribe(feed.Request{Authorize: func() (func([]byte) bool, error) { return all, nil }}, b.now)

		b.Expired(events.Event{Type: events.EventExpire, Key: []byte(key), Version: b.Clock.Next()})
		var m feed.Message
		b.Feed.Flush(feed.Flush{Now: b.now, Publish: func(_ string, data []byte) { m, _ = feed.Decode(data) }})
		if len(m.Votes) != 1 || m.Votes[0].Kind != want || !m.Votes[0].Tentative {
			t.Errorf("%s: got the votes %+v, want a tentative one of kind %q", key, m.Votes, want)
		}
	}
}

// The release of a lock announces an expiry that the next write would take for announced.
func TestRelease_AnnouncesAnOldExpiry(t *testing.T) {
	votesByAge := map[time.Duration]string{-time.Minute: "[]", time.Millisecond: "[]", time.Minute: "[expire]"}
	for _, copies := range []events.Copies{1, 3} {
		for age, want := range votesByAge {
			b := newStoppedFixture(t)
			b.start("linux", cluster(1, copies))
			b.StartExpiryClock()
			if b.Refilling() {
				b.must(b.FinishRefill(events.Version{}))
			}

			write := func(r events.Request) {
				op := events.OpUpdate
				r.Key = []byte("l1")
				r.Value = []byte("v")
				r.Raw = true
				if copies == 1 {
					r.Update = events.UpdateSet
				} else {
					op = events.OpAccept
					r.Version = b.Clock.Next()
				}
				b.want(b.one(op, r), events.StatusStored, "")
			}
			before := b.Clock.Next()
			write(events.Request{Expires: events.IntentExpires})

			release := events.Request{Written: before, Expires: b.now.Add(-age).UnixMilli()}
			if got := b.votesDuring(func() { write(release) }); got != want {
				t.Errorf("copies = %s, %v after the expiry: the votes are %s, want %s", copies, age, got, want)
			}

			// Without a lock, the expiry has been announced before.
			if got := b.votesDuring(func() { write(release) }); age > time.Second && got != "[]" {
				t.Errorf("copies = %s: the votes for another write of the value are %s, want none", copies, got)
			}
		}
	}
}
