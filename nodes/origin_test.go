package nodes_test

import (
	"errors"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/members"
	"dht/nodes/placement"
)

// withoutItsDisk returns linux with an empty store, and mac, which has heard it with a key in another store.
func withoutItsDisk(t *testing.T) (linux, mac *bench) {
	t.Helper()
	c := cluster(1, 1)
	before, mac := newBench(t, "linux", c), newBench(t, "mac", c)
	before.put("l1", "x", events.Version{})
	mac.hear(before)
	return newBench(t, "linux", c), mac
}

func TestOrigin_MissingData(t *testing.T) {
	linux, mac := withoutItsDisk(t)
	linux.now = linux.now.Add(time.Hour)
	linux.put("l2", "written before it met the others", events.Version{})
	mac.hear(linux) // which must not replace what mac remembers
	linux.hear(mac)
	for range 2 {
		linux.want(linux.one(events.OpGet, key("l1")), events.StatusError, events.ErrOwnerOffline)
		linux.want(linux.put("l1", "y", events.Version{}), events.StatusError, events.ErrOwnerOffline)
		linux.want(linux.one(events.OpKeys, events.Request{}), events.StatusError, events.ErrOwnerOffline)
		if linux.Clean() {
			t.Error("a change of the map could end without its keys")
		}
		linux.restart("linux", cluster(1, 1))
	}
	if mac.hear(linux); mac.Members().Up("linux", mac.now) {
		t.Error("it counts as up")
	}

	if err := linux.ConfirmLoss(); err != nil {
		t.Fatal(err)
	}
	linux.hear(mac)
	mac.hear(linux)
	linux.want(linux.one(events.OpGet, key("l1")), events.StatusAbsent, "")
	if !mac.Members().Up("linux", mac.now) || linux.Warning() != "" {
		t.Errorf("after the confirmation it counts as down, or warns %q", linux.Warning())
	}
	if err := linux.ConfirmLoss(); !errors.Is(err, events.ErrRefused) {
		t.Errorf("a second confirmation: %v", err)
	}
}

// A node of an earlier release remembers versions, but not in which store.
func TestOrigin_BesideAnEarlierRelease(t *testing.T) {
	linux, mac := withoutItsDisk(t)
	right := newBench(t, "linux", cluster(1, 1))
	info := mac.Info()
	info.Origins, info.Remembers["linux"] = nil, right.put("l1", "x", events.Version{}).Version
	if err := errors.Join(linux.HandlePeerInfo(info, events.PathNATS), right.HandlePeerInfo(info, events.PathNATS)); err != nil {
		t.Fatal(err)
	}
	if linux.Missing() == nil || right.Missing() != nil {
		t.Errorf("with an empty store: %v; with the right one: %v", linux.Missing(), right.Missing())
	}
}

// A node that left and joined again starts empty, also for a node that was down during both changes.
func TestOrigin_JoinedAgain(t *testing.T) {
	_, mac := withoutItsDisk(t)
	c := cluster(3, 1)
	c.Changes = []events.MapChange{{Epoch: 2, Kind: events.NodeLeft, Node: "linux"},
		{Epoch: 3, Kind: events.NodeJoined, Node: "linux"}}
	linux := newBench(t, "linux", c)
	linux.hear(mac)
	mac.hear(linux)
	linux.hear(mac)
	if err := linux.Missing(); err != nil || mac.Map().Epoch() != 3 {
		t.Errorf("mac is at epoch %d; linux: %v", mac.Map().Epoch(), err)
	}
}

func TestOrigin_GivenUp(t *testing.T) {
	linux := newBench(t, "linux", cluster(1, 1))
	linux.put("l1", "x", events.Version{})
	c := cluster(3, 1)
	c.Lost = map[string]uint64{"linux": 2}
	mac := newBench(t, "mac", c)
	linux.hear(mac)
	var obsolete *members.ObsoleteError
	if len(linux.Obsolete()) == 0 || !errors.As(<-linux.Obsolete(), &obsolete) || !obsolete.GivenUp {
		t.Errorf("it is not told to start again as new: %v", obsolete)
	}
	if mac.hear(linux); mac.Members().Up("linux", mac.now) {
		t.Error("it counts as up, though it refuses every request")
	}
}

// fullStore cannot record a map while full is set.
type fullStore struct {
	leadingStore
	full *bool
}

func (s fullStore) SetMaps(m events.MapID, maps []events.Cluster) error {
	if *s.full {
		return events.ErrReadOnly
	}
	return s.leadingStore.SetMaps(m, maps)
}

func TestNode_AdoptsAMapWhenItCan(t *testing.T) {
	linux, mac, full := newBench(t, "linux", cluster(1, 1)), newBench(t, "mac", cluster(1, 1)), true
	linux.Store = fullStore{leadingStore{linux.store}, &full}
	next, err := placement.New(cluster(2, 1))
	if err == nil {
		err = mac.AdoptMap(next, []*placement.Map{})
	}
	if err != nil {
		t.Fatal(err)
	}
	if linux.hear(mac); !linux.Info().Unavailable {
		t.Error("it is available without the map in force")
	}
	full = false
	if linux.hear(mac); linux.Ready() != nil {
		t.Errorf("after the disk has room again: %v", linux.Ready())
	}
}

// An older copy stays marked across restarts, until it has taken writes for a day.
func TestNode_RestoreBecomesFinal(t *testing.T) {
	linux := newBench(t, "linux", cluster(1, 1))
	write := func() events.Version {
		return linux.one(events.OpPut, events.Request{Key: []byte("lamp"), Value: []byte("on")}).Version
	}
	copied := write()
	mac := newBench(t, "mac", cluster(1, 1)).Info()
	mac.Remembers = map[string]events.Version{"linux": events.LastAt(linux.now.Add(time.Hour))}
	if err := linux.HandlePeerInfo(mac, events.PathNATS); err != nil {
		t.Fatal(err)
	}
	if write().Compare(mac.Remembers["linux"]) <= 0 {
		t.Error("a new write is older than those that the copy lacks")
	}
	linux.now = linux.now.Add(48 * time.Hour)
	linux.restart("linux", cluster(1, 1))
	if got := linux.Info().RestoredUpTo; got != copied {
		t.Errorf("after two idle days the mark is %s, want %s", got, copied)
	}
	if write(); !linux.Info().RestoredUpTo.IsZero() {
		t.Error("the mark remains after a late write")
	}
}
