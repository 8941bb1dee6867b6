package members_test

import (
	"errors"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/members"
)

// A node learns from its peers that its data directory is older than what it once held. The peers forget this for a
// node that starts with an empty directory and refills it.
func TestTable_OlderDataDirectory(t *testing.T) {
	c := cluster(1)
	c.Copies = 3
	early, late := version(noon), version(noon.Add(time.Hour))
	mac := members.New(members.Self{Name: "mac", Run: version(noon), Started: noon}, mustMap(t, c), nil)
	heartbeat := func(newest events.Version, filling bool) {
		mac.Beat(events.Beat{Node: "linux", Run: version(noon), Newest: newest, Filling: filling}, events.PathNATS, noon)
	}
	peerInfo := func() events.Info {
		peerInfo := info(t, "mac", c, true)
		peerInfo.Remembers = mac.Remembered()
		return peerInfo
	}
	withNewest := func(v events.Version) *members.Table {
		return members.New(members.Self{Name: "linux", Run: version(noon.Add(time.Minute)), Started: noon,
			Newest: func() events.Version { return v }}, mustMap(t, c), nil)
	}
	heartbeat(late, false)
	heartbeat(early, false) // linux is back, with an older data directory
	if err := withNewest(early).Conflict(peerInfo()); !errors.Is(err, members.ErrOlder) {
		t.Errorf("with an older data directory: got %v, want %v", err, members.ErrOlder)
	}
	if err := withNewest(late).Conflict(peerInfo()); err != nil {
		t.Errorf("with its current data directory: got %v, want nil", err)
	}
	heartbeat(events.Version{}, true)
	heartbeat(early, false)
	if err := withNewest(early).Conflict(peerInfo()); err != nil {
		t.Errorf("after a refill: got %v, want nil", err)
	}
}
