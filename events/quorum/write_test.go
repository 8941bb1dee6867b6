package quorum_test

import (
	"testing"
	"time"

	"dht/events"
	"dht/events/quorum"
)

// A value that has ended for one owner has ended in the round that follows the read, unless a newer one is there.
func TestWrite_EndedOutlastsTheRead(t *testing.T) {
	clock := events.NewClock(time.Now)
	old, newer, ballot := clock.Next(), clock.Next(), clock.Next()
	for promised, want := range map[events.Version]bool{old: true, newer: false} {
		var w quorum.Write
		w.SetGroups([]quorum.Group{{Nodes: []string{"linux", "mac"}, Need: 2}}, nil)
		w.Read()
		w.Add(quorum.Reading, events.Version{},
			&events.Answer{Node: "mac", Status: events.StatusDeleted, Version: old, Expires: 1})
		w.Prepare(ballot)
		w.Add(quorum.Preparing, ballot, &events.Answer{Node: "mac", Status: events.StatusFound, Version: promised})
		if w.Ended() != want {
			t.Errorf("%s has ended, and %s stands: Ended is %v", old, promised, !want)
		}
	}
}
