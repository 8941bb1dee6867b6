package feed_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/feed"
)

func TestSource_StreamsShareTheirVotes(t *testing.T) {
	const streams, keys = 250, 300
	s := newSource(t)
	for i := range streams {
		s.subscribe(fmt.Sprint(i, ".1"), "", i%2)
	}
	for i := range keys {
		s.put(fmt.Sprint(i), "v")
	}
	sent := s.flush(false)
	for i := range streams {
		m := sent[fmt.Sprint(i, ".1")][0]
		if len(m.Votes) != keys || len(m.Votes[0].Value) != i%2 || m.Streams != streams {
			t.Fatalf("stream %d of %d gets %d votes, the first with value %q", i, m.Streams, len(m.Votes), m.Votes[0].Value)
		}
	}
}

func TestSource_OverflowSparesQuietStreams(t *testing.T) {
	s := newSource(t)
	s.subscribe("busy.1", "b", events.MaxValue)
	s.subscribe("quiet.1", "q", events.MaxValue)
	for range 70 {
		s.put("b", strings.Repeat("v", events.MaxValue))
	}
	s.put("q", "1")
	if got, want := describe(s.flush(false)["quiet.1"]), "#0 +0 q=1"; got != want {
		t.Errorf("the quiet stream gets %q, want %q", got, want)
	}
}

func TestSource_BusyStreamsTakeTurns(t *testing.T) {
	s := newSource(t)
	s.subscribe("x.1", "b", events.MaxValue)
	s.subscribe("y.1", "b", events.MaxValue)
	s.subscribe("q.1", "q", 0)
	large := strings.Repeat("v", 10_000)
	for _, step := range []struct{ key, value, want string }{
		{"b", large, "q#0+0 x#0+0 more"},
		{"b", large, "q#0+1000 y#0+0 more"}, // y's message does not claim to be recent
		{"q", "", "q#0+2000 x#1+2000 more"},
		{"b", "", "x#2+3000 q#1+3000 y#1+2000 more"}, // y's small vote does not overtake its large one
		{"other", "", "x#3+4000 y#2+4000 q#1+4000 "},
	} {
		s.put(step.key, step.value)
		got := ""
		if s.Flush(feed.Flush{Now: s.now, Markers: true, MaxPayload: maxPayload, Burst: 1,
			Listening: func(string) bool { return true },
			Publish: func(subject string, data []byte) {
				m, _ := feed.Decode(data)
				got += fmt.Sprintf("%c#%d+%d ", subject[0], m.Seq, m.Elapsed)
			}}) {
			got += "more"
		}
		if got != step.want {
			t.Fatalf("sent %q, want %q", got, step.want)
		}
		s.now = s.now.Add(time.Second)
	}
}

func TestSource_WaitsForAcknowledgments(t *testing.T) {
	s := newSource(t)
	for i := range 30 {
		s.subscribe(fmt.Sprint(i, ".1"), "", events.MaxValue)
	}
	s.put("k", strings.Repeat("v", 10_000))
	wantBursts := func(when string, want int) {
		t.Helper()
		got := 0
		for range 30 {
			s.Flush(feed.Flush{Now: s.now, MaxPayload: maxPayload, Burst: 10_000, Publish: func(_ string, data []byte) {
				if m, _ := feed.Decode(data); m.Ack {
					got++
				}
			}})
		}
		if got != want {
			t.Errorf("%s: sent %d bursts, want %d", when, got, want)
		}
	}
	wantBursts("at first", 4)
	s.subscribe("0.2", "", events.MaxValue)
	wantBursts("after an acknowledgment", 1)
	s.now = s.now.Add(time.Second)
	wantBursts("when the subscribers have stalled", 20)
	s.now = s.now.Add(time.Second)
	s.subscribe("1.2", "", events.MaxValue)
	wantBursts("when they are only slow", 4)
}

func TestFollower_WaitsForLateVotes(t *testing.T) {
	for _, restarted := range []bool{false, true} {
		h, a, b, c := newHarness(t, 3)
		for _, n := range []*fakeNode{a, b, c} {
			n.next.Streams = 1000
		}
		h.Start()
		sendMarkers(a, b, c)

		h.now += 250 * time.Millisecond
		a.send(put(2))
		h.advance(2*time.Second, a)
		if keys, probes := h.Undecided(h.now), h.Tick(h.now+750*time.Millisecond); len(keys)+len(probes) > 0 {
			t.Errorf("it reads %q and probes %q, which adds to the load of late nodes", keys, probes)
		}
		h.advance(20*time.Second, a)
		h.wantReports(ongoingLoss)

		// The late vote completes the write, unless a restart has made the follower forget the first one.
		want := []report{possibleLoss, changeOf(put(2))}
		if restarted {
			b.restart()
			want = []report{possibleLoss}
		}
		b.send(put(2))
		h.wantReports(want...)
	}
}

func TestBackoff_Pause(t *testing.T) {
	for backoff, want := range map[feed.Backoff]time.Duration{
		{}:                           0,
		{Others: 16}:                 0,
		{Failures: 1}:                100 * time.Millisecond,
		{Failures: 99}:               2 * time.Second,
		{Others: 1016}:               6 * time.Second,
		{Others: 1016, Failures: 1}:  10_100 * time.Millisecond,
		{Others: 1016, Failures: 99}: 19 * time.Second,
	} {
		if got := backoff.Pause(300, 0.5); got != want {
			t.Errorf("%+v pauses for %v, want %v", backoff, got, want)
		}
	}
}
