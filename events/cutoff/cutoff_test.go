package cutoff_test

import (
	"math/rand/v2"
	"testing"
	"time"

	"dht/events"
	"dht/events/cutoff"
)

// newClock returns a clock that shows *elapsed times rate.
func newClock(elapsed *time.Duration, rate float64, origin uint64) *cutoff.Clock {
	now := func() time.Time { return time.Unix(1e9, int64(float64(*elapsed)*rate)) }
	return cutoff.NewSimulated(now, func() time.Duration { return 0 }, origin)
}

// Whatever the delays and the drift, a translated cutoff has passed when the sender's has, and not much earlier.
func TestRemote_Translate(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	upTo := func(d time.Duration) time.Duration { return time.Duration(random.Int64N(int64(d))) }
	for range 10_000 {
		var now time.Duration
		var remote cutoff.Remote
		sender := newClock(&now, 1, random.Uint64())
		now += upTo(time.Second)
		receiver := newClock(&now, 0.9991+0.0018*random.Float64(), random.Uint64())
		for range 3 {
			reading := receiver.Now()
			now += upTo(100 * time.Millisecond)
			remote.Observe(reading, sender.Now())
			now += upTo(time.Minute >> random.IntN(16))
		}
		local := sender.Limit(0, 2*time.Second)
		translated := remote.Translate(local)
		if now += 1700 * time.Millisecond; !receiver.Allows(translated) {
			t.Fatalf("the cutoff has passed %v early", sender.Until(local))
		}
		for now += 298 * time.Millisecond; sender.Allows(local); {
			now += 100 * time.Microsecond
		}
		if receiver.Allows(translated) {
			t.Fatalf("the cutoff passes %v late", receiver.Until(translated))
		}
	}
}

func TestRemote_OtherProcess(t *testing.T) {
	var now time.Duration
	var remote cutoff.Remote
	sender := newClock(&now, 1, 0)
	for _, origin := range []uint64{2 << 32, 1 << 32, 3 << 32} {
		receiver := newClock(&now, 1, origin)
		if receiver.Allows(remote.Translate(sender.Limit(0, time.Second))) {
			t.Errorf("origin %d: a cutoff without a reading of this clock is allowed", origin)
		}
		remote.Observe(receiver.Now(), sender.Now())
		remote.Observe(receiver.Now().Add(-time.Minute), sender.Now()) // a delayed reading changes nothing
		if !receiver.Allows(remote.Translate(sender.Limit(0, time.Second))) {
			t.Errorf("origin %d: a cutoff is refused after a reading", origin)
		}
	}
}

func TestClock_UntilPause(t *testing.T) {
	var now time.Duration
	c := newClock(&now, 1, 0)
	before := c.UntilPause()
	now += time.Hour // without ticks, idle time does not count as a pause
	for range 3 {
		c.Tick(time.Second)
		now += 1900 * time.Millisecond
	}
	if !c.Allows(before) || !c.Allows(c.UntilPause()) {
		t.Error("a write is refused without a pause")
	}
	now += 2100 * time.Millisecond
	waiting := c.UntilPause()
	now += 600 * time.Millisecond
	for _, stale := range []events.Instant{before, waiting} {
		if c.Allows(stale) || c.Limit(stale, time.Second) != cutoff.Passed {
			t.Errorf("%d is allowed after a pause", stale)
		}
	}
	if !c.Allows(c.UntilPause()) {
		t.Error("a new write is refused")
	}
}
