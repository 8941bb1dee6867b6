package events_test

import (
	"errors"
	"math"
	"testing"
	"time"

	"dht/events"
)

// All callers get the same time for the next heartbeat. One that is about to be due is skipped, so that a timer that
// fires a little early does not send it twice.
func TestUntilBeat(t *testing.T) {
	noon := time.Unix(1_790_000_000, 0)
	for after, want := range map[time.Duration]time.Duration{
		-time.Millisecond:       time.Second,
		0:                       time.Second,
		time.Millisecond:        time.Second,
		899 * time.Millisecond:  time.Second,
		900 * time.Millisecond:  2 * time.Second,
		1100 * time.Millisecond: 2 * time.Second,
	} {
		now := noon.Add(after)
		if got := now.Add(events.BeatInterval(0).UntilBeat(now)).Sub(noon); got != want {
			t.Errorf("at noon + %v, the next heartbeat is at noon + %v, want %v", after, got, want)
		}
	}
}

// A leaf sends a heartbeat at every tenth second. Longer intervals are capped at that.
func TestBeatInterval(t *testing.T) {
	at := time.Unix(1_790_000_003, 0)
	for r, want := range map[events.BeatInterval]time.Duration{math.MinInt: time.Second, 0: time.Second, 1: time.Second,
		5: 2 * time.Second, events.LeafInterval: 7 * time.Second, 11: 7 * time.Second, math.MaxInt: 7 * time.Second} {
		if got := r.UntilBeat(at); got != want {
			t.Errorf("interval %d: next heartbeat in %v, want %v", r, got, want)
		}
	}
}

func TestBeat_RoundTrip(t *testing.T) {
	run := events.NewClock(time.Now).Next()
	for _, b := range []events.Beat{{Node: "linux", Run: run, Map: events.MapID{Epoch: 1, Hash: 2}},
		{Node: "mac", Run: run, Map: events.MapID{Epoch: 1 << 63}, BeatInterval: events.LeafInterval,
			Clean: true, Going: true}} {
		if got, err := events.DecodeBeat(b.Message()); got != b || err != nil {
			t.Errorf("DecodeBeat(%s) = %+v, %v; want the original heartbeat", b.Message(), got, err)
		}
	}
	const withUnknownField = `{"node":"linux","run":"0198d2a7-0000-7000-8000-000000000000","map":"1-0123456789abcdef","x":1}`
	if got, err := events.DecodeBeat([]byte(withUnknownField)); err != nil || got.Node != "linux" ||
		got.Map.Epoch != 1 {
		t.Errorf("with an unknown field: got %+v, %v; want the field ignored", got, err)
	}
}

// FuzzDecodeBeat checks that any input is either rejected as a bad request or survives a round trip.
func FuzzDecodeBeat(f *testing.F) {
	for _, text := range []string{"", "{}", "null", `{"node":"linux"}`, `{"node":"linux","run":"0198d2a7","map":"1-0"}`,
		`{"node":"linux","run":"0198d2a7-0000-7000-8000-000000000000"}`,
		`{"node":"linux","run":"0198d2a7-0000-7000-8000-000000000000","map":"1-0123456789abcdef","going":true}`} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, message []byte) {
		b, err := events.DecodeBeat(message)
		if err != nil {
			if !errors.Is(err, events.ErrBadRequest) || b != (events.Beat{}) {
				t.Errorf("DecodeBeat(%q) returned %v and %+v, want ErrBadRequest and a zero value", message, err, b)
			}
			return
		}
		if again, err := events.DecodeBeat(b.Message()); again != b || err != nil {
			t.Errorf("round trip of %+v = %+v, %v", b, again, err)
		}
	})
}
