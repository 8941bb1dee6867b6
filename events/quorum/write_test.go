package quorum_test

import (
	"testing"
	"time"

	"dht/events"
	"dht/events/quorum"
)

// A value that one owner reported as expired during the read stays expired in the prepare round, unless that round
// finds a newer value.
func TestWrite_ExpiryOutlastsTheRead(t *testing.T) {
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
		if w.HasExpired() != want {
			t.Errorf("%s expired and the current version is %s: Ended() = %v, want the opposite", old, promised, !want)
		}
	}
}
