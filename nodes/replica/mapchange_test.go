package replica_test

import (
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"testing"

	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/origin"
	"dht/nodes/placement"
	"dht/nodes/replica"
)

// A new owner does not write a key while the previous owner may still be writing it under the earlier map. The previous
// owner may be serving clients even if the new one cannot reach it.
func TestNode_WaitsForPreviousOwner(t *testing.T) {
	swapped := cluster(2, 1)
	swapped.Nodes[0].Rule, swapped.Nodes[1].Rule = swapped.Nodes[1].Rule, swapped.Nodes[0].Rule
	m, err := placement.New(swapped)
	if err != nil {
		t.Fatal(err)
	}
	mac, linux := newFixture(t, "mac", cluster(1, 1)), newFixture(t, "linux", cluster(1, 1))
	receiveInfo := func() {
		t.Helper()
		if err := mac.HandlePeerInfo(linux.Info(), events.PathTCP); err != nil {
			t.Fatal(err)
		}
	}
	if err := mac.AdoptMap(m, []*placement.Map{}); err != nil {
		t.Fatal(err)
	}
	mac.want(mac.put("l1", "x", events.Version{}), events.StatusStaleMap, events.ErrStaleMap)
	receiveInfo()
	mac.want(mac.put("l1", "x", events.Version{}), events.StatusStaleMap, events.ErrStaleMap)
	mac.Members().Gone("linux", mac.Clock.Now(), mac.Clock.Now())
	mac.want(mac.put("l1", "x", events.Version{}), events.StatusError, events.ErrOwnerOffline)
	mac.want(mac.put("a1", "x", events.Version{}), events.StatusNotStored, "")
	if err := linux.AdoptMap(m, []*placement.Map{}); err != nil {
		t.Fatal(err)
	}
	receiveInfo()
	mac.want(mac.put("l1", "x", events.Version{}), events.StatusStored, "")
	linux.want(linux.put("l1", "x", events.Version{}), events.StatusNotStored, "")
}

// From its very first answer under a new map, a node names the previous owners, which may hold a newer value.
func TestNode_NamesPreviousOwnersAtOnce(t *testing.T) {
	mac := newFixture(t, "mac", cluster(1, 1))
	stop := make(chan struct{})
	var reader sync.WaitGroup
	reader.Go(func() {
		for {
			mac.Do(events.OpGet, []events.Request{{Key: []byte("l1")}}, func(answers []events.Answer) {
				if a := answers[0]; a.Status == events.StatusAbsent && len(a.AlsoAsk) == 0 {
					t.Errorf("map %s: AlsoAsk is empty, want the previous owner", a.Map)
				}
			})
			select {
			case <-stop:
				return
			default:
			}
		}
	})
	next := cluster(1, 1)
	for range 300 {
		next.Epoch++
		next.Nodes[0].Rule, next.Nodes[1].Rule = next.Nodes[1].Rule, next.Nodes[0].Rule
		m, err := placement.New(next)
		if err == nil {
			err = mac.AdoptMap(m, []*placement.Map{})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	close(stop)
	reader.Wait()
}

// atBarrier is a store that calls during whenever the node waits for its pending writes to finish.
type atBarrier struct {
	replica.Store
	during func()
}

func (s *atBarrier) Apply(changes []events.Change, done func(error)) {
	if changes == nil {
		s.during()
	}
	s.Store.Apply(changes, done)
}

// While a node adopts a new map, it rejects all writes under the previous one. It also rejects reads pipelined behind
// them, which would otherwise miss those writes when they are retried.
func TestNode_RejectsWritesWhileAdoptingMap(t *testing.T) {
	mac := newFixture(t, "mac", cluster(1, 1))
	mac.want(mac.put("m1", "1", events.Version{}), events.StatusStored, "")
	m, err := placement.New(cluster(2, 1))
	if err != nil {
		t.Fatal(err)
	}
	key, answered := []byte("m1"), 0
	updates := []events.Request{
		{Key: key, Update: events.UpdateAdd, Value: []byte("1")},
		{Key: key, Update: events.UpdateRead},
		{Key: key, Update: events.UpdateRename, Other: []byte("m2")},
	}
	mac.Store = &atBarrier{Store: mac.Store, during: func() {
		for _, a := range mac.do(events.OpUpdate, updates...) {
			mac.want(a, events.StatusStaleMap, events.ErrStaleMap)
			answered++
		}
	}}
	if err := mac.AdoptMap(m, []*placement.Map{}); err != nil {
		t.Fatal(err)
	}
	if answered != len(updates) {
		t.Errorf("%d requests were answered while the node adopted the map, want %d", answered, len(updates))
	}
}

// afterSetMaps is a store that calls during after it has stored a new map, but before the node uses that map.
type afterSetMaps struct {
	replica.Store
	during func()
}

func (s *afterSetMaps) SetMaps(m events.MapID, all []events.Cluster) error {
	err := s.Store.SetMaps(m, all)
	s.during()
	return err
}

// A node forgets its vote for a map when it adopts that map. At that point it must not promise another coordinator,
// under the previous map, that it has not voted.
func TestNode_DoesNotVoteForSecondMap(t *testing.T) {
	mac := newFixture(t, "mac", cluster(1, 1))
	before := mac.Map().ID()
	m, err := placement.New(cluster(2, 1))
	if err != nil {
		t.Fatal(err)
	}
	value, err := json.Marshal(m.Cluster())
	if err != nil {
		t.Fatal(err)
	}
	vote := events.Request{Map: before, Version: mac.Clock.Next(), Value: value}
	mac.want(mac.one(events.OpAccept, vote), events.StatusStored, "")
	answered := false
	mac.Store = &afterSetMaps{mac.Store, func() {
		answered = true
		mac.want(mac.do(events.OpPrepare, events.Request{Map: before, Version: mac.Clock.Next()})[0],
			events.StatusStaleMap, events.ErrStaleMap)
	}}
	if err := mac.AdoptMap(m, []*placement.Map{}); err != nil || !answered {
		t.Error(answered, err)
	}
}

// A node that has just joined reports a map without its predecessors. A node that used the previous map still knows
// which nodes may hold records under it, including those that have left.
func TestNode_RemembersItsPreviousMap(t *testing.T) {
	left := cluster(2, 1)
	left.Nodes[0].Name = "pi"
	m, err := placement.New(left)
	if err != nil {
		t.Fatal(err)
	}
	mac := newFixture(t, "mac", cluster(1, 1))
	if err := mac.AdoptMap(m, nil); err != nil {
		t.Fatal(err)
	}
	if got := mac.Members().View().AlsoAsk([]byte("l1")); len(got) != 1 || got[0] != "linux" {
		t.Errorf("AlsoAsk = %v, want linux, the owner that has left", got)
	}
}

// A node may learn of a newer map over one transport while it is adopting that map from another. This is not a
// conflict, so the node must not disconnect.
func TestNode_LearnsOfMapConcurrently(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	linux, mac := newFixture(t, "linux", cluster(1, 1)), newFixture(t, "mac", cluster(1, 1))
	for epoch := uint64(2); epoch < uint64(needs.Many(400)); epoch++ {
		m, err := placement.New(cluster(epoch, 1))
		if err == nil {
			err = linux.AdoptMap(m, []*placement.Map{})
		}
		if err != nil {
			t.Fatal(err)
		}
		info := linux.Info()
		info.UptimeMS = 3_600_000 // in a conflict, the node with the shorter uptime would stop
		var paths sync.WaitGroup
		for _, path := range []events.LinkPath{events.PathNATS, events.PathTCP} {
			paths.Go(func() {
				if err := mac.HandlePeerInfo(info, path); err != nil {
					t.Errorf("epoch %d over %s: %v", epoch, path, err)
				}
			})
		}
		paths.Wait()
	}
}

// A joining node uses the cluster's current map until it becomes a member. After that, a node with an older map cannot
// make it go back.
func TestNode_UsesClusterMapUntilItIsAMember(t *testing.T) {
	without := cluster(1, 1)
	without.Nodes = slices.DeleteFunc(without.Nodes, func(n events.Member) bool { return n.Name == "mac" })
	mac, linux := newFixture(t, "mac", cluster(2, 1)), newFixture(t, "linux", without)
	asMember := mac.Map()
	if !mac.AdoptMapAsNonMember(linux.Info()) || mac.Map().ID() != linux.Map().ID() {
		t.Fatalf("with a config file ahead of the cluster, the node uses map %s; want the cluster's", mac.Map().ID())
	}
	if err := mac.AdoptMap(asMember, nil); err != nil {
		t.Fatal(err)
	}
	if mac.AdoptMapAsNonMember(linux.Info()) || mac.Map().ID() != asMember.ID() {
		t.Errorf("the node was a member, but went back to map %s", mac.Map().ID())
	}
}

// A member that restarts may meet a new node that still has the map of its cluster file, with the same epoch.
func TestNode_StaysBesideNodeThatAwaitsApply(t *testing.T) {
	without := cluster(1, 1)
	without.Nodes = slices.DeleteFunc(without.Nodes, func(n events.Member) bool { return n.Name == "mac" })
	mac, linux := newFixture(t, "mac", cluster(1, 1)), newFixture(t, "linux", without)
	receiveInfo := func(to, from *fixture) error {
		info := from.Info()
		info.UptimeMS = 3_600_000 // in a conflict, the node with the shorter uptime stops
		return to.HandlePeerInfo(info, events.PathTCP)
	}

	if err := receiveInfo(linux, mac); err != nil {
		t.Errorf("beside an empty node: got %v, want nil", err)
	}
	if err := receiveInfo(mac, linux); !errors.Is(err, events.ErrStaleMap) {
		t.Errorf("beside an empty member with another map: got %v, want ErrStaleMap", err)
	}

	mac.want(mac.put("m1", "x", events.Version{}), events.StatusStored, "")
	if err := receiveInfo(linux, mac); !errors.Is(err, events.ErrStaleMap) {
		t.Errorf("beside a node with keys: got %v, want ErrStaleMap", err)
	}
}

// A new node that has run out of reach of the cluster has recorded the map of its file, which was never in force.
func TestNode_AwaitsApplyAfterRunningAlone(t *testing.T) {
	linux := newStoppedFixture(t)
	linux.lastRun = origin.LastRun{IsRecorded: true, Epoch: 1}
	linux.restart("linux", cluster(1, 2))

	without := cluster(1, 2)
	without.Nodes = without.Nodes[1:]
	if !linux.AdoptMapAsNonMember(infoUnder(t, without)) {
		t.Error("the node keeps the map of its file, want the cluster's")
	}
}
