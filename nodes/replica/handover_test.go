package replica_test

import (
	"errors"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/members"
	"dht/nodes/placement"
	"dht/nodes/replica"
)

// swappedRules returns a map with one copy in which linux and mac have each other's keys.
func swappedRules(epoch uint64) events.Cluster {
	c := cluster(epoch, 1)
	c.Nodes[0].Rule, c.Nodes[1].Rule = c.Nodes[1].Rule, c.Nodes[0].Rule
	return c
}

// The node keeps serving under its map if the other one is older, is foreign, or cannot be stored.
func TestAdoptMap_KeepsCurrentMap(t *testing.T) {
	b := newDiskFixture(t, cluster(2, 1))
	current := b.Map()
	foreign := cluster(3, 1)
	foreign.Name = "else"
	b.must(b.AdoptMap(b.parse(cluster(1, 1)), []*placement.Map{}))
	b.must(b.AdoptMap(b.parse(foreign), []*placement.Map{}))

	b.disk.writeErr = errDisk
	err := b.AdoptMap(b.parse(cluster(3, 1)), []*placement.Map{})
	b.disk.writeErr = nil
	if !errors.Is(err, errDisk) || b.Map() != current {
		t.Errorf("got map %s and %v, want %s and the error of the disk", b.Map().ID(), err, current.ID())
	}
	b.want(b.put("l1", "x", events.Version{}), events.StatusStored, "")
}

// Only an empty node that the cluster does not list goes back to the cluster's older map.
func TestAdoptMapAsNonMember_Refuses(t *testing.T) {
	without := cluster(1, 1)
	without.Nodes = without.Nodes[1:]
	foreign := without
	foreign.Name = "else"
	for name, c := range map[string]events.Cluster{"member": cluster(1, 1), "foreign": foreign, "not empty": without} {
		b := newFixture(t, "linux", cluster(2, 1))
		if name == "not empty" {
			b.put("l1", "x", events.Version{})
		}
		if b.AdoptMapAsNonMember(newFixture(t, "mac", c).Info()) || b.Map().Epoch() != 2 {
			t.Errorf("%s: the node has gone back to map %s", name, b.Map().ID())
		}
	}
}

// A list of earlier maps with a gap would hide the nodes that hold records under the missing ones.
func TestAdoptMap_EarlierMapsStayUnknown(t *testing.T) {
	for name, tt := range map[string]struct {
		from    uint64
		earlier []*placement.Map
	}{
		"a skipped map":        {1, nil},
		"its own earlier maps": {2, []*placement.Map{}},
	} {
		b := newDiskFixture(t, cluster(tt.from, 1))
		b.must(b.AdoptMap(b.parse(cluster(3, 1)), tt.earlier))
		if earlier := b.Members().View().Earlier; earlier != nil || len(b.store.Maps()) > 0 {
			t.Errorf("%s: has %d earlier maps and stores %d, want them unknown",
				name, len(earlier), len(b.store.Maps()))
		}
	}
}

// While records move, the node keeps the earlier maps and its tombstones.
func TestHandover_KeepsEarlierMaps(t *testing.T) {
	b := newDiskFixture(t, cluster(1, 1))
	b.must(b.AdoptMap(b.parse(swappedRules(2)), []*placement.Map{}))
	b.must(b.AdoptMap(b.parse(cluster(3, 1)), []*placement.Map{}))
	report := func(c events.Cluster, earlier []events.Cluster) {
		info := newFixture(t, "mac", c).Info()
		info.Earlier = earlier
		info.Clean = false
		b.must(b.HandlePeerInfo(info, events.PathNATS))
	}
	for name, event := range map[string]func(){
		"an attempt to finish":             func() { b.must(b.FinishMapChange()) },
		"a peer that finished an old map":  func() { report(swappedRules(2), []events.Cluster{}) },
		"a peer that knows no earlier map": func() { report(cluster(3, 1), nil) },
		"a peer that knows fewer":          func() { report(cluster(3, 1), []events.Cluster{swappedRules(2)}) },
	} {
		event()
		b.Heartbeat()
		b.now = b.now.Add(time.Hour)
		if earlier := b.Members().View().Earlier; len(earlier) != 2 || !b.disk.purgeUpTo.IsZero() {
			t.Fatalf("after %s: %d earlier maps, and purges up to %s, want 2 and no purge",
				name, len(earlier), b.disk.purgeUpTo)
		}
	}

	b.boot(cluster(3, 1)) // without the earlier maps
	report(cluster(3, 1), []events.Cluster{swappedRules(2)})
	if earlier := b.Members().View().Earlier; len(earlier) != 1 {
		t.Errorf("has %d earlier maps, want the one that the peer knows", len(earlier))
	}
}

// An operator removes the earlier owners as soon as a member shows the end of a change. If the member then loses power,
// it must not wait for them again.
func TestHandover_EndIsStoredBeforeItIsShown(t *testing.T) {
	handOver := func(b *diskFixture) { b.must(b.CountMisplaced(func() error { return nil })) }
	report := func(b *diskFixture, earlier ...events.Cluster) {
		for _, name := range b.Map().Names(nil)[1:] {
			info := newFixture(t, name, swappedRules(2)).Info()
			info.Earlier = append([]events.Cluster{}, earlier...)
			info.Clean = true
			b.must(b.HandlePeerInfo(info, events.PathNATS))
		}
	}

	for name, tt := range map[string]struct {
		happen        func(b *diskFixture)
		shown, stored bool
	}{
		"a peer is the last":    {func(b *diskFixture) { handOver(b); report(b, cluster(1, 1)) }, true, true},
		"this node is the last": {func(b *diskFixture) { report(b, cluster(1, 1)); handOver(b) }, false, false},
		"repair has had its round": {func(b *diskFixture) {
			report(b, cluster(1, 1))
			handOver(b)
			b.must(b.FinishMapChange())
		}, true, true},
		"a peer knows the end": {func(b *diskFixture) { report(b) }, true, true},
		"the write fails": {func(b *diskFixture) {
			b.disk.writeErr = errDisk
			handOver(b)
			report(b, cluster(1, 1))
		}, true, false},
		"the write is repeated": {func(b *diskFixture) {
			b.disk.writeErr = errDisk
			report(b)
			b.disk.writeErr = nil
			b.must(b.FinishMapChange())
		}, true, true},
		"the disk has failed": {func(b *diskFixture) {
			b.CheckStore = func() error { return errDisk }
			handOver(b)
			report(b, cluster(1, 1))
		}, true, false},
	} {
		b := newDiskFixture(t, cluster(1, 1))
		b.must(b.AdoptMap(b.parse(swappedRules(2)), []*placement.Map{}))
		tt.happen(b)

		info := b.Info()
		if shown, stored := info.ChangeOver(), len(b.store.Maps()) == 1; shown != tt.shown || stored != tt.stored {
			t.Errorf("%s: shown = %t and stored = %t, want %t and %t", name, shown, stored, tt.shown, tt.stored)
		}
	}
}

// With several copies, only repair knows when the other owners have a tombstone.
func TestNode_DoesNotPurgeAloneWithSeveralCopies(t *testing.T) {
	b := newDiskFixture(t, cluster(1, 3))
	for range 3 {
		b.now = b.now.Add(time.Hour)
		b.Heartbeat()
	}
	if !b.disk.purgeUpTo.IsZero() {
		t.Errorf("purges up to %s, want no purge", b.disk.purgeUpTo)
	}
}

func TestHandover_NeedsRepairOfAllRecords(t *testing.T) {
	b := newDiskFixture(t, cluster(2, 3))
	for _, tt := range []struct {
		name     string
		repaired events.Cluster
		scanErr  error
		want     bool
	}{
		{"a repair under an earlier map", cluster(1, 3), nil, false},
		{"damage that hides records", cluster(2, 3), events.ErrCorrupt, false},
		{"a repair under this map", cluster(2, 3), nil, true},
	} {
		b.disk.scanErr = tt.scanErr
		b.MarkRepaired(b.parse(tt.repaired).ID())
		b.must(b.CountMisplaced(func() error { return nil }))
		if got := b.HasHandedOver(); got != tt.want {
			t.Errorf("after %s: HasHandedOver() = %t, want %t", tt.name, got, tt.want)
		}
	}
}

// Other nodes may own its keys from the moment at which a member uses a newer map.
func TestNode_StopsServingBeforeItAdoptsMap(t *testing.T) {
	b := newFixture(t, "linux", cluster(1, 1))
	b.Members().RecordNewerMap(newFixture(t, "mac", swappedRules(2)).Info(), b.now)
	b.want(b.one(events.OpGet, key("l1")), events.StatusStaleMap, events.ErrStaleMap)
}

// The first write under a new map must replace all that an earlier owner holds, or may yet accept.
func TestNode_VersionsExceedPromisesOfPreviousOwners(t *testing.T) {
	b := newDiskFixture(t, cluster(1, 3))
	info := newFixture(t, "mac", cluster(2, 3)).Info()
	info.Promised = b.versionAt(time.Hour)
	b.AdoptNewerMap(info)
	if next := b.Clock.Next(); b.Map().Epoch() != 2 || next.Compare(info.Promised) <= 0 {
		t.Errorf("the next version under map %s is %s, want one above %s", b.Map().ID(), next, info.Promised)
	}
}

// After a restart, this node may be the only one that can tell another that its store is empty or outdated.
func TestHeartbeat_SavesWhatPeersHold(t *testing.T) {
	linux, mac := newFixture(t, "linux", cluster(1, 1)), newFixture(t, "mac", cluster(1, 1))
	mac.Heartbeat()
	for _, pause := range []time.Duration{0, time.Minute} {
		newest := linux.put("l1", "x", events.Version{}).Version
		mac.receiveInfo(linux)
		mac.now = mac.now.Add(pause)
		mac.Heartbeat()
		mac.put("m1", "x", events.Version{}) // waits for the earlier writes
		if got := mac.store.PeerVersions()["linux"]; got != newest || len(mac.store.Origin().Peers) == 0 {
			t.Errorf("saved the version %s and the stores %v, want %s and the store of linux",
				got, mac.store.Origin().Peers, newest)
		}
	}
}

// Should the original data directory return, only the tombstones keep its deleted keys from returning too.
func TestOrigin_RestoredStoreKeepsTombstones(t *testing.T) {
	linux, mac := newDiskFixture(t, cluster(1, 1)), newFixture(t, "mac", cluster(1, 1))
	linux.put("l1", "x", events.Version{})
	original := linux.Info()
	original.Newest = linux.versionAt(time.Minute)
	mac.must(mac.HandlePeerInfo(original, events.PathNATS))

	linux.now = linux.now.Add(time.Hour)
	linux.boot(cluster(1, 1))
	linux.receiveInfo(mac)
	for range 3 {
		if linux.Warning() == "" || !linux.disk.purgeUpTo.IsZero() {
			t.Fatalf("has the warning %q and purges up to %s, want a warning and no purge",
				linux.Warning(), linux.disk.purgeUpTo)
		}
		linux.now = linux.now.Add(time.Hour)
		linux.Heartbeat()
	}
}

// The expiry clock begins neither before a date that the node has reached, nor at one that cuts TTLs short.
func TestExpiry_BeginsAmongWrongClocks(t *testing.T) {
	for _, tt := range []struct{ mac, android, watermark, want time.Duration }{
		{time.Hour, 0, 0, 0},
		{0, time.Hour, 0, 0},
		{0, 0, time.Hour + replica.WatermarkLead, time.Hour},
	} {
		b := newDiskFixture(t, cluster(1, 3))
		b.store.AdvanceExpiryWatermark(b.now.Add(tt.watermark), b.must)
		b.start("linux", cluster(1, 3))
		for name, ahead := range map[string]time.Duration{"mac": tt.mac, "android": tt.android} {
			info := newFixture(t, name, cluster(1, 3)).Info()
			info.Date = b.at(ahead)
			b.Members().RecordInfo(info, events.PathNATS, b.now)
		}
		b.StartExpiryClock()
		if got := b.ExpiryNow().Sub(b.now); got != tt.want {
			t.Errorf("%+v: the expiry clock is %v ahead", tt, got)
		}
	}
}

// An estimated expiry clock could find a new value expired, and delete it.
func TestExpiry_NoExpiryTimeBeforeClockBegins(t *testing.T) {
	b := newDiskFixture(t, cluster(1, 3))
	b.start("linux", cluster(1, 3))
	b.StartExpiryClock()
	r := key("l1")
	r.Expires = b.at(time.Minute)
	if err := b.Admit(events.OpPut, &r); !errors.Is(err, events.ErrOwnerOffline) {
		t.Errorf("Admit() = %v, want ErrOwnerOffline", err)
	}
}

// However long the disk takes to finish a change of the map, the tombstones stay meanwhile.
func TestAdoptMap_KeepsTombstonesOnSlowDisk(t *testing.T) {
	b := newDiskFixture(t, cluster(1, 1))
	b.disk.queue = append(b.disk.queue, func() {
		for range 2 {
			b.now = b.now.Add(time.Hour)
			b.Heartbeat()
		}
	})
	b.must(b.AdoptMap(b.parse(swappedRules(2)), []*placement.Map{}))
	if !b.disk.purgeUpTo.IsZero() {
		t.Errorf("purges up to %s, want no purge", b.disk.purgeUpTo)
	}
}

// With several copies, a node whose store is an older copy stops, even if it has run for longer than its peer.
func TestOrigin_OlderStoreStopsSeniorNode(t *testing.T) {
	linux, mac := newDiskFixture(t, cluster(1, 3)), newFixture(t, "mac", cluster(1, 3))
	mac.must(mac.FinishRefill(events.Version{}))
	linux.accept("l1", linux.Clock.Next(), "x")
	original := linux.Info()
	original.Newest = linux.versionAt(time.Minute)
	mac.must(mac.HandlePeerInfo(original, events.PathNATS))

	linux.boot(cluster(1, 3))
	linux.now = linux.now.Add(time.Hour)
	if err := linux.stopsAfter(mac.Info()); !errors.Is(err, members.ErrOlder) {
		t.Errorf("got %v, want ErrOlder", err)
	}
}
