package nodes_test

import (
	"encoding/json"
	"slices"
	"sync"
	"testing"

	"dht/events"
	"dht/nodes"
	"dht/nodes/nodetest/needs"
	"dht/nodes/placement"
)

// TestNode_WaitsForTheOwnerBefore: a new owner writes nothing under a key as long as the one
// before it may still decide about that key by an earlier map. That one may serve clients whom this
// one's own questions do not reach.
func TestNode_WaitsForTheOwnerBefore(t *testing.T) {
	swapped := cluster(2, 1)
	swapped.Nodes[0].Rule, swapped.Nodes[1].Rule = swapped.Nodes[1].Rule, swapped.Nodes[0].Rule
	m, err := placement.New(swapped)
	if err != nil {
		t.Fatal(err)
	}
	mac, linux := newBench(t, "mac", cluster(1, 1)), newBench(t, "linux", cluster(1, 1))
	hear := func() {
		t.Helper()
		if err := mac.HandlePeerInfo(linux.Info(), events.PathTCP); err != nil {
			t.Fatal(err)
		}
	}
	if err := mac.AdoptMap(m, []*placement.Map{}); err != nil {
		t.Fatal(err)
	}
	mac.want(mac.put("l1", "x", events.Version{}), events.StatusStaleMap, events.ErrStaleMap)
	hear()
	mac.want(mac.put("l1", "x", events.Version{}), events.StatusStaleMap, events.ErrStaleMap)
	mac.Members().Gone("linux", mac.Clock.Now(), mac.Clock.Now())
	mac.want(mac.put("l1", "x", events.Version{}), events.StatusError, events.ErrOwnerOffline)
	mac.want(mac.put("a1", "x", events.Version{}), events.StatusNotStored, "")
	if err := linux.AdoptMap(m, []*placement.Map{}); err != nil {
		t.Fatal(err)
	}
	hear()
	mac.want(mac.put("l1", "x", events.Version{}), events.StatusStored, "")
	linux.want(linux.put("l1", "x", events.Version{}), events.StatusNotStored, "")
}

// TestNode_FollowsAtOnce: from the first answer by a newer map on a node names who may know
// something newer by the one before.
func TestNode_FollowsAtOnce(t *testing.T) {
	mac := newBench(t, "mac", cluster(1, 1))
	stop := make(chan struct{})
	var reader sync.WaitGroup
	reader.Go(func() {
		for {
			mac.Do(events.OpGet, []events.Request{{Key: []byte("l1")}}, func(answers []events.Answer) {
				if a := answers[0]; a.Status == events.StatusAbsent && len(a.AlsoAsk) == 0 {
					t.Errorf("by map %s it asks nobody", a.Map)
				}
			})
			select {
			case <-stop:
				return
			default:
			}
		}
	})
	law := cluster(1, 1)
	for range 300 {
		law.Epoch++
		law.Nodes[0].Rule, law.Nodes[1].Rule = law.Nodes[1].Rule, law.Nodes[0].Rule
		m, err := placement.New(law)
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

// atBarrier is a store that calls during where a node waits for all that it has decided so far.
type atBarrier struct {
	nodes.Store
	during func()
}

func (s *atBarrier) Apply(changes []events.Change, done func(error)) {
	if changes == nil {
		s.during()
	}
	s.Store.Apply(changes, done)
}

// TestNode_DecidesNothingByTheMapBefore: as a node begins to follow another map it refuses all writes
// by the one before, and what a pipeline reads behind them: that would miss what is written when they
// come again.
func TestNode_DecidesNothingByTheMapBefore(t *testing.T) {
	mac := newBench(t, "mac", cluster(1, 1))
	mac.want(mac.put("m1", "1", events.Version{}), events.StatusStored, "")
	m, err := placement.New(cluster(2, 1))
	if err != nil {
		t.Fatal(err)
	}
	key, asked := []byte("m1"), 0
	updates := []events.Request{
		{Key: key, Update: events.UpdateAdd, Value: []byte("1")},
		{Key: key, Update: events.UpdateRead},
		{Key: key, Update: events.UpdateRename, Other: []byte("m2")},
	}
	mac.Store = &atBarrier{Store: mac.Store, during: func() {
		for _, a := range mac.do(events.OpUpdate, updates...) {
			mac.want(a, events.StatusStaleMap, events.ErrStaleMap)
			asked++
		}
	}}
	if err := mac.AdoptMap(m, []*placement.Map{}); err != nil {
		t.Fatal(err)
	}
	if asked != len(updates) {
		t.Errorf("%d requests were answered while the node began to follow, want %d", asked, len(updates))
	}
}

// onceMapped is a store that calls during when it has another map, and the node does not go by that yet.
type onceMapped struct {
	nodes.Store
	during func()
}

func (s *onceMapped) SetMaps(m events.MapID, all []events.Cluster) error {
	err := s.Store.SetMaps(m, all)
	s.during()
	return err
}

// TestNode_VotesForNoSecondMap: what a node has voted for is forgotten as it begins to follow that. It
// must not promise another coordinator then, by the map before, that it has voted for nothing.
func TestNode_VotesForNoSecondMap(t *testing.T) {
	mac := newBench(t, "mac", cluster(1, 1))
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
	asked := false
	mac.Store = &onceMapped{mac.Store, func() {
		asked = true
		mac.want(mac.do(events.OpPrepare, events.Request{Map: before, Version: mac.Clock.Next()})[0],
			events.StatusStaleMap, events.ErrStaleMap)
	}}
	if err := mac.AdoptMap(m, []*placement.Map{}); err != nil || !asked {
		t.Error(asked, err)
	}
}

// TestNode_KnowsItsOwnMap: who has just joined names a map, and none before it; a node that went by
// that one knows who may still hold records by it, also when he has left.
func TestNode_KnowsItsOwnMap(t *testing.T) {
	left := cluster(2, 1)
	left.Nodes[0].Name = "pi"
	m, err := placement.New(left)
	if err != nil {
		t.Fatal(err)
	}
	mac := newBench(t, "mac", cluster(1, 1))
	if err := mac.AdoptMap(m, nil); err != nil {
		t.Fatal(err)
	}
	if asked := mac.Members().View().AlsoAsk([]byte("l1")); len(asked) != 1 || asked[0] != "linux" {
		t.Errorf("for a key of linux, which has left, it asks %v", asked)
	}
}

// TestNode_HearsWhileItFollows: a node hears of a newer map by one path while it begins to go by it,
// having heard of it by another. That is no reason to leave the bus.
func TestNode_HearsWhileItFollows(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	linux, mac := newBench(t, "linux", cluster(1, 1)), newBench(t, "mac", cluster(1, 1))
	for epoch := uint64(2); epoch < uint64(needs.Many(400)); epoch++ {
		m, err := placement.New(cluster(epoch, 1))
		if err == nil {
			err = linux.AdoptMap(m, []*placement.Map{})
		}
		if err != nil {
			t.Fatal(err)
		}
		said := linux.Info()
		said.UptimeMS = 3_600_000 // of two in conflict the other one would stay
		var paths sync.WaitGroup
		for _, path := range []events.LinkPath{events.PathNATS, events.PathTCP} {
			paths.Go(func() {
				if err := mac.HandlePeerInfo(said, path); err != nil {
					t.Errorf("epoch %d by %s: %v", epoch, path, err)
				}
			})
		}
		paths.Wait()
	}
}

// A node that joins goes by the cluster's map until it has a place. From then on a node that is behind does not take
// it back there.
func TestNode_AttendsUntilItHasAPlace(t *testing.T) {
	without := cluster(1, 1)
	without.Nodes = slices.DeleteFunc(without.Nodes, func(n events.Member) bool { return n.Name == "mac" })
	mac, linux := newBench(t, "mac", cluster(2, 1)), newBench(t, "linux", without)
	withPlace := mac.Map()
	if !mac.AdoptMapAsNonMember(linux.Info()) || mac.Map().ID() != linux.Map().ID() {
		t.Fatalf("with a file that is ahead it goes by map %s", mac.Map().ID())
	}
	if err := mac.AdoptMap(withPlace, nil); err != nil {
		t.Fatal(err)
	}
	if mac.AdoptMapAsNonMember(linux.Info()) || mac.Map().ID() != withPlace.ID() {
		t.Errorf("it had a place, and is back at map %s", mac.Map().ID())
	}
}
