package paxos

import (
	"encoding/json"
	"testing"
	"time"

	"dht/events"
)

// When memory is short, the cache drops outcomes that clients may still ask for. Such a resend is never executed.
func TestDedupCache_ResendAfterEviction(t *testing.T) {
	for evictions, want := range []events.Code{"", "", events.ErrUnknown} {
		now := time.Now()
		cache := &dedupCache{
			refuse: func(error) events.Answer { return events.Answer{Code: events.ErrUnknown} },
			after:  func(time.Duration, func()) func() bool { return nil },
			now:    func() time.Time { return now },
			young:  generation{byID: map[string]*outcome{}, begun: now},
		}
		write := func(id string) {
			complete, _ := cache.begin(id, 1, delivery{}, func([]events.Answer) {})
			complete([]events.Answer{{Node: "linux", Status: events.StatusStored}})
		}

		now = now.Add(time.Hour) // the generation is older than its writes
		write("first")
		for _, id := range []string{"second", "third"}[:evictions] {
			cache.young.bytes += maxGenerationBytes
			write(id)
		}

		now = now.Add(dedupLifetime - time.Millisecond) // the last resend has spent as long as it can on its way
		var got events.Code
		_, runs := cache.begin("first", 1, delivery{isResend: true}, func(a []events.Answer) { got = a[0].Code })
		if runs || got != want {
			t.Errorf("after %d full generations: executed is %t with the code %q, want false and %q",
				evictions, runs, string(got), string(want))
		}
	}
}

// The next process executes a resend that the handover lacks.
func TestHandover_HasEveryWriteThatMayBeResent(t *testing.T) {
	now := time.Now()
	cache := &dedupCache{now: func() time.Time { return now }, young: generation{byID: map[string]*outcome{
		"old":    {done: true, begun: now.Add(-time.Hour), answers: make([]byte, maxHandoverBytes)},
		"recent": {done: true, begun: now.Add(-dedupWindow)},
	}}}

	var writes []recentWrite
	err := json.Unmarshal((&Proposer{dedup: cache}).Handover(), &writes)
	if err != nil || len(writes) != 1 || string(writes[0].ID) != "recent" {
		t.Errorf("the handover has %d writes, %v; want the recent one", len(writes), err)
	}
}
