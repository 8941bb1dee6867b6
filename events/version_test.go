package events_test

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"dht/events"
)

func fixed(ms int64) func() time.Time {
	return func() time.Time { return time.UnixMilli(ms) }
}

func TestClock_StampsUUIDv7(t *testing.T) {
	v := events.NewClock(fixed(1_790_000_000_123)).Next()
	u, err := uuid.Parse(v.String())
	if err != nil || u.Version() != 7 || u.Variant() != uuid.RFC4122 {
		t.Fatalf("%s is no UUIDv7: version %d, %v", v, u.Version(), err)
	}
	if v.Time().UnixMilli() != 1_790_000_000_123 {
		t.Errorf("%s was stamped at %v", v, v.Time())
	}
	if back, err := events.ParseVersion([]byte(v.String())); err != nil || back != v {
		t.Errorf("ParseVersion(%s) = %s, %v", v, back, err)
	}
}

func TestClock_CounterOverflowMovesMillisecondsOn(t *testing.T) {
	clock := events.NewClock(fixed(1000))
	last := clock.Next()
	for range 10_000 {
		next := clock.Next()
		if next.Compare(last) <= 0 {
			t.Fatalf("%s is not after %s", next, last)
		}
		last = next
	}
	if got := last.Time().UnixMilli(); got != 1002 {
		t.Errorf("after 10,001 versions the clock stands at %d ms, want 1002", got)
	}
}

func TestClock_NeverBehindWhatItObserved(t *testing.T) {
	ahead := events.NewClock(fixed(5000)).Next()
	clock := events.NewClock(fixed(1000))
	clock.Observe(ahead)
	if next := clock.Next(); next.Compare(ahead) <= 0 {
		t.Errorf("%s is not after the observed %s", next, ahead)
	}
	clock.Observe(events.NewClock(fixed(10)).Next())
	if next := clock.Next(); next.Compare(ahead) <= 0 {
		t.Errorf("observing an old version moved the clock back to %s", next)
	}
}

// TestClock_GoesOnFromAnyOther: a version stamped by a clock that is wrong by decades is continued, and the wall clock
// waited for by nobody. What no clock stamps for thousands of years is made up: it moves nothing, and so uses nothing up.
func TestClock_GoesOnFromAnyOther(t *testing.T) {
	const wall = 1_790_000_000_000
	clock, last := events.NewClock(fixed(wall)), events.Version{}
	for _, at := range []int64{0, wall, wall + 400, 4_102_444_800_000, wall - 1} {
		v := events.NewClock(fixed(at)).Next()
		next, err := clock.NextAfter(v)
		if err != nil || next.Compare(v) <= 0 || next.Compare(last) <= 0 || uuid.UUID(next).Version() != 7 {
			t.Errorf("after %s and %s comes %s, %v", v, last, next, err)
		}
		last = next
	}
	madeUp := events.NewClock(fixed(1<<47 + 1)).Next()
	if err := clock.Admit(time.Time{}, madeUp); !errors.Is(err, events.ErrClockAhead) {
		t.Errorf("%s is taken: %v", madeUp, err)
	}
	if next, err := clock.NextAfter(madeUp); err != nil || next.Compare(madeUp) <= 0 {
		t.Errorf("what replaces %s is stamped %s, %v", madeUp, next, err)
	}
	if next := clock.Next(); next.Time() != last.Time() {
		t.Errorf("after %s the clock stamps %s", madeUp, next)
	}
	end, err := events.ParseVersion([]byte("ffffffff-ffff-7fff-bfff-ffffffffffff"))
	if err != nil {
		t.Fatal(err)
	}
	if v, err := clock.NextAfter(end); !errors.Is(err, events.ErrClockAhead) {
		t.Errorf("after the last version comes %s, %v", v, err)
	}
}

// TestClock_BeforeTime: a machine whose clock says nothing still stamps in order.
func TestClock_BeforeTime(t *testing.T) {
	for _, wall := range []time.Time{{}, time.UnixMilli(-1), time.UnixMilli(1 << 60)} {
		clock := events.NewClock(func() time.Time { return wall })
		if a, b := clock.Next(), clock.Next(); a.Compare(b) >= 0 || uuid.UUID(a).Version() != 7 {
			t.Errorf("at %v: %s, then %s", wall, a, b)
		}
	}
}

// TestClock_AClientsMovesWithinBounds: an answer that is made up does not set it to
// another year.
func TestClock_AClientsMovesWithinBounds(t *testing.T) {
	const wall = 1_790_000_000_000
	clock := events.NewClock(fixed(wall))
	for _, to := range []int64{0, wall + 2*events.MaxSkew.Milliseconds(), 1<<48 - 1} {
		if clock.Sync(time.UnixMilli(to)) || clock.Now().UnixMilli() != wall {
			t.Errorf("a node's time of %d sets the clock to %v", to, clock.Now())
		}
		if to > wall && clock.Overtake(events.NewClock(fixed(to)).Next()) {
			t.Errorf("a version of %d is overtaken", to)
		}
		if got := clock.Next().Time().UnixMilli(); got != wall {
			t.Errorf("the clock stamps %d", got)
		}
	}
	if !clock.Sync(time.UnixMilli(wall+3_600_000)) || clock.Now().UnixMilli() != wall+3_600_000 {
		t.Errorf("an hour off is not taken: %v", clock.Now())
	}
}

func TestClock_SyncTakesAnotherClocksTime(t *testing.T) {
	clock := events.NewClock(fixed(9_000_000))
	clock.Next()
	clock.Sync(time.UnixMilli(1000))
	if got := clock.Next().Time().UnixMilli(); got != 1000 {
		t.Errorf("after Sync the clock stamps %d ms, want 1000", got)
	}
}

func TestClock_Concurrent(t *testing.T) {
	clock := events.NewClock(fixed(1000))
	var mu sync.Mutex
	seen := map[events.Version]bool{}
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for range 1000 {
				v := clock.Next()
				mu.Lock()
				seen[v] = true
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	if len(seen) != 8000 {
		t.Errorf("%d distinct versions of 8000", len(seen))
	}
}

func TestSubjects(t *testing.T) {
	s := events.NewSubjects("")
	for got, want := range map[string]string{
		s.Broadcast(events.OpPut):         "dht.put",
		s.Node("linux", events.OpKeys):    "dht.node.linux.keys",
		s.Event("linux", events.EventPut): "dht.event.linux.put",
		s.Events():                        "dht.event.>",
		s.Beat("linux"):                   "dht.beat.linux",
		s.Beats():                         "dht.beat.*",
		events.NewSubjects("x").All():     "x.>",
	} {
		if got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	for subject, want := range map[string]string{
		"dht.put": "/put/true", "dht.node.linux.get": "linux/get/true", "dht.event.linux.put": "/event.linux.put/false",
		"x.put": "//false", "dht.node.linux": "//false",
	} {
		node, op, ok := s.Op(subject)
		if got := fmt.Sprintf("%s/%s/%v", node, op, ok); got != want {
			t.Errorf("Op(%s) = %s, want %s", subject, got, want)
		}
	}
}

func TestClock_EventsKeepTheirTime(t *testing.T) {
	now := time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC)
	c := events.NewClock(func() time.Time { return now })
	if first, second := c.EventID(now), c.EventID(now); first.Compare(second) >= 0 {
		t.Errorf("%s is followed by %s", first, second)
	}
	c.Observe(events.LastAt(now.AddDate(73, 0, 0)))
	if first, second := c.EventID(now), c.EventID(now); !first.Time().Equal(now) || first == second {
		t.Errorf("after a clock was wrong: %s of %v, then %s", first, first.Time(), second)
	}
}
