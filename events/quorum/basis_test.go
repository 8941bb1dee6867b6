package quorum_test

import (
	"testing"
	"time"

	"dht/events"
	"dht/events/quorum"
)

// Only a record from before the first attempt proves that the write has had no effect.
func TestWrite_BasisAfterTwoAttempts(t *testing.T) {
	clock := events.NewClock(time.Now)
	before, first, between, second, after := clock.Next(), clock.Next(), clock.Next(), clock.Next(), clock.Next()
	for name, tt := range map[string]struct {
		found events.Version
		want  quorum.Basis
	}{
		"no record":          {events.Version{}, quorum.Untouched},
		"before both":        {before, quorum.Untouched},
		"the first attempt":  {first, quorum.Own},
		"between them":       {between, quorum.Overtaken},
		"the second attempt": {second, quorum.Own},
		"after both":         {after, quorum.Overtaken},
	} {
		var w quorum.Write
		w.SetGroups([]quorum.Group{{Nodes: []string{"a"}, Need: 1}}, nil)
		w.Accept(first, true)
		w.Accept(second, true)

		ballot := clock.Next()
		w.Prepare(ballot)
		w.Add(quorum.Preparing, ballot, &events.Answer{Node: "a", Status: events.StatusFound, Version: tt.found})
		if _, got := w.Base(); got != tt.want {
			t.Errorf("%s: got basis %d, want %d", name, got, tt.want)
		}
	}
}
