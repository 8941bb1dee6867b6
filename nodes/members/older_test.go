package members_test

import (
	"errors"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/members"
)

// TestTable_OlderFolder: a node learns from the others that it has held more than its folder has now. They forget that
// of a node which begins with an empty one.
func TestTable_OlderFolder(t *testing.T) {
	c := cluster(1)
	c.Copies = 3
	early, late := version(noon), version(noon.Add(time.Hour))
	mac := members.New(members.Self{Name: "mac", Run: version(noon), Started: noon}, law(t, c), nil)
	beat := func(newest events.Version, filling bool) {
		mac.Beat(events.Beat{Node: "linux", Run: version(noon), Newest: newest, Filling: filling}, events.PathNATS, noon)
	}
	said := func() events.Info {
		said := info(t, "mac", c, true)
		said.Remembers = mac.Remembered()
		return said
	}
	holds := func(v events.Version) *members.Table {
		return members.New(members.Self{Name: "linux", Run: version(noon.Add(time.Minute)), Started: noon,
			Newest: func() events.Version { return v }}, law(t, c), nil)
	}
	beat(late, false)
	beat(early, false) // it is back, with an older folder
	if err := holds(early).Conflict(said()); !errors.Is(err, members.ErrOlder) {
		t.Errorf("with an older folder: %v, want %v", err, members.ErrOlder)
	}
	if err := holds(late).Conflict(said()); err != nil {
		t.Errorf("with its own folder: %v", err)
	}
	beat(events.Version{}, true)
	beat(early, false)
	if err := holds(early).Conflict(said()); err != nil {
		t.Errorf("after it was filled anew: %v", err)
	}
}
