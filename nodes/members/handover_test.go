package members_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"dht/events"
	"dht/nodes/members"
	"dht/nodes/placement"
)

// losing returns m with the named node declared lost in its epoch.
func losing(t *testing.T, m *placement.Map, name string) *placement.Map {
	t.Helper()
	c := m.Cluster()
	c.Lost = map[string]uint64{name: c.Epoch}
	return mustMap(t, c)
}

func mapList(all ...*placement.Map) []*placement.Map { return append([]*placement.Map{}, all...) }

// viewDuring returns the view of linux during a change of the map, after the listed nodes have handed over.
func viewDuring(t *testing.T, now *placement.Map, earlier []*placement.Map, handedOver string) *members.View {
	t.Helper()
	table := table(t, cluster(1))
	table.SetMap(now, earlier, strings.Contains(handedOver, "linux"))
	for node := range strings.FieldsSeq(handedOver) {
		table.RecordInfo(info(t, node, now.Cluster(), true), events.PathNATS, noon)
	}
	return table.View()
}

// A request consults enough earlier owners to meet every acknowledged write, and waits for no others.
func TestView_AskSome(t *testing.T) {
	three := pinned(t, 3, 3, "linux mac android pi nas")
	withoutSelf := pinned(t, 1, 3, "mac android pi linux")
	withSelf := pinned(t, 2, 3, "linux mac pi android")
	everyMatch := pinned(t, 1, events.EveryMatch, "linux mac android pi")
	for _, tt := range []struct {
		name       string
		now        *placement.Map
		earlier    []*placement.Map
		handedOver string
		groups     string
		ask        string // the nodes, and how many suffice
	}{
		{"a majority of the others", three, mapList(withoutSelf), "", "2 of [mac android pi]", "[mac android pi] 2"},
		{"this node counts", three, mapList(withSelf), "", "2 of [linux mac pi]", "[mac pi] 1"},
		{"this node suffices", three, mapList(withSelf), "pi", "1 of [linux mac]", "[] 0"},
		{"this node has handed over", three, mapList(withSelf), "linux", "1 of [mac pi]", "[mac pi] 1"},
		{"a majority has handed over", three, mapList(withoutSelf), "mac pi", "0 of [android]", "[] 0"},
		{"two earlier maps", three, mapList(withSelf, withoutSelf), "",
			"2 of [linux mac pi], 2 of [mac android pi]", "[mac pi android] 0"},
		{"a lost owner has not handed over", losing(t, pinned(t, 2, 3, "linux mac android"), "pi"),
			mapList(withoutSelf), "", "2 of [mac android]", "[mac android] 0"},
		{"the only owner is lost", losing(t, pinned(t, 2, 1, "linux mac"), "pi"),
			mapList(pinned(t, 1, 1, "pi mac linux")), "", "", "[] 0"},
		{"a majority of four", three, mapList(pinned(t, 1, 4, "mac android pi nas linux")), "",
			"3 of [mac android pi nas]", "[mac android pi nas] 3"},
		{"the same owners in another order", three, mapList(pinned(t, 1, 3, "android mac linux pi")), "", "", "[] 0"},
		{"to one copy", pinned(t, 2, 1, "linux mac android pi"), mapList(withoutSelf), "",
			"3 of [mac android pi]", "[mac android pi] 0"},
		{"the same owners, which were independent", three, mapList(everyMatch), "",
			"3 of [linux mac android]", "[mac android] 0"},
		{"a further independent owner", pinned(t, 2, events.EveryMatch, "linux mac android"),
			mapList(pinned(t, 1, events.EveryMatch, "mac android")), "", "1 of [mac]", "[mac] 0"},
		{"only this node still holds records", three, mapList(withSelf), "mac android pi nas", "0 of [linux]", "[] 0"},
		{"only this node, at one copy", pinned(t, 2, 1, "mac linux"), mapList(pinned(t, 1, 1, "linux mac")), "mac",
			"1 of [linux]", "[] 0"},
	} {
		view := viewDuring(t, tt.now, tt.earlier, tt.handedOver)
		var groups []string
		for _, g := range view.EarlierOwners([]byte("k")) {
			groups = append(groups, fmt.Sprintf("%d of %v", g.Need, g.Nodes))
		}
		if got := strings.Join(groups, ", "); got != tt.groups {
			t.Errorf("%s: EarlierOwners() = %q, want %q", tt.name, got, tt.groups)
		}
		if got := fmt.Sprint(view.AskSome([]byte("k"))); got != tt.ask {
			t.Errorf("%s: AskSome() = %s, want %s", tt.name, got, tt.ask)
		}
	}
}

// A change is over when every node that may hold records has handed over. Until then, other nodes are told the earlier
// maps, or that those are unknown.
func TestView_HandoverDone(t *testing.T) {
	one, two := pinned(t, 1, 1, "mac linux android"), pinned(t, 2, 1, "linux mac android")
	withPhone := two.Cluster()
	withPhone.Nodes = append([]events.Member{{Name: "phone", Rule: "nothing"}}, withPhone.Nodes...)
	const unknown = -1
	for _, tt := range []struct {
		name       string
		now        *placement.Map
		earlier    []*placement.Map
		handedOver string
		done       bool
		announced  int // earlier maps
	}{
		{"the first map", one, nil, "", true, 0},
		{"no earlier map matters", two, mapList(), "", true, 0},
		{"all have handed over", two, mapList(one), "linux mac android", true, 0},
		{"all but this node", two, mapList(one), "mac android", false, 1},
		{"all but another node", two, mapList(one), "linux mac", false, 1},
		{"all but one that is leaving", pinned(t, 2, 1, "linux mac"), mapList(one), "linux mac", false, 1},
		{"all but this one, which is leaving", pinned(t, 2, 1, "android mac"), mapList(one), "android mac", false, 1},
		{"all but a lost one", losing(t, pinned(t, 2, 1, "linux mac"), "android"), mapList(one), "linux mac", true, 0},
		{"all but one that stores nothing", mustMap(t, withPhone), mapList(one), "linux mac android", true, 0},
		{"unknown earlier maps", two, nil, "linux mac", false, unknown},
		{"unknown earlier maps, and all have handed over", two, nil, "linux mac android", true, unknown},
	} {
		view := viewDuring(t, tt.now, tt.earlier, tt.handedOver)
		announced := len(view.EarlierClusters())
		if view.EarlierClusters() == nil {
			announced = unknown
		}
		if view.HandoverDone() != tt.done || announced != tt.announced {
			t.Errorf("%s: HandoverDone() = %v with %d earlier maps, want %v with %d",
				tt.name, view.HandoverDone(), announced, tt.done, tt.announced)
		}
	}
}

// A node belongs to its own view, even if no known map lists it.
func TestView_NamesIncludeSelf(t *testing.T) {
	view := viewDuring(t, pinned(t, 2, 1, "mac android"), nil, "")
	if got, want := fmt.Sprint(view.Names()), "[mac android linux]"; got != want {
		t.Errorf("Names() = %s, want %s", got, want)
	}
}

// A lost node may not rejoin, empty, while it would still count as an earlier owner.
func TestView_CheckSuccessor(t *testing.T) {
	withPi, withoutPi := pinned(t, 1, 3, "linux mac pi android"), pinned(t, 2, 3, "mac linux android")
	now := losing(t, pinned(t, 3, 3, "linux mac android"), "pi")
	rejoined := losing(t, pinned(t, 3, 3, "linux mac android pi"), "pi")
	returns, staysAway := pinned(t, 4, 3, "linux mac android pi"), losing(t, pinned(t, 4, 3, "mac linux android"), "pi")
	for _, tt := range []struct {
		name       string
		now        *placement.Map
		earlier    []*placement.Map
		handedOver string
		next       *placement.Map
		want       error
	}{
		{"during its removal", now, mapList(withPi), "linux mac", returns, events.ErrBusy},
		{"the earlier maps are unknown", now, nil, "linux mac", returns, events.ErrBusy},
		{"after its removal", now, mapList(withPi), "linux mac android", returns, nil},
		{"during a later change", now, mapList(withoutPi), "", returns, nil},
		{"it stays away", now, mapList(withPi), "", staysAway, nil},
		{"it has rejoined before", rejoined, mapList(withoutPi), "", returns, nil},
	} {
		if err := viewDuring(t, tt.now, tt.earlier, tt.handedOver).CheckSuccessor(tt.next); !errors.Is(err, tt.want) {
			t.Errorf("%s: CheckSuccessor() = %v, want %v", tt.name, err, tt.want)
		}
	}
}

// A leaving node that has lost its data does not answer as an earlier owner, unless the others need its answer.
func TestView_CheckEmptyLeaver(t *testing.T) {
	const stay = "mac android pi"
	now, before := pinned(t, 3, 3, stay), pinned(t, 1, 3, "linux "+stay)
	for _, tt := range []struct {
		name       string
		now        *placement.Map
		earlier    []*placement.Map
		handedOver string
		want       error
	}{
		{"no member has handed over", now, mapList(before), "", events.ErrBusy},
		{"one has not", now, mapList(before), "mac android", events.ErrBusy},
		{"all have", now, mapList(before), stay, nil},
		{"it owned nothing", now, mapList(pinned(t, 1, 3, "pi mac android")), "", nil},
		{"to two copies", pinned(t, 3, 2, stay), mapList(before), "", events.ErrBusy},
		{"to one copy", pinned(t, 3, 1, stay), mapList(before), "", nil},
		{"from two copies", now, mapList(pinned(t, 1, 2, "linux "+stay)), "", nil},
		{"two copies only after it left", now, mapList(pinned(t, 2, 2, stay), before), "", events.ErrBusy},
		{"another earlier owner is lost", losing(t, now, "nas"), mapList(pinned(t, 1, 3, "linux nas "+stay)), "", nil},
	} {
		if err := viewDuring(t, tt.now, tt.earlier, tt.handedOver).CheckEmptyLeaver(); !errors.Is(err, tt.want) {
			t.Errorf("%s: CheckEmptyLeaver() = %v, want %v", tt.name, err, tt.want)
		}
	}
}

// An outdated store may be discarded only if other nodes have copies of all its keys. A peer with the same map may know
// that before this node does.
func TestTable_ReplicatedStore(t *testing.T) {
	const names = "linux mac android"
	single, double, triple := pinned(t, 1, 1, names), pinned(t, 1, 2, names), pinned(t, 2, 3, names)
	peer := func(m *placement.Map, earlier []events.Cluster) *events.Info {
		return &events.Info{Node: "mac", Map: m.ID(), Earlier: earlier}
	}
	none := []events.Cluster{}
	for _, tt := range []struct {
		name    string
		now     *placement.Map
		earlier *placement.Map
		peer    *events.Info
		want    bool
	}{
		{"from two copies", triple, double, nil, true},
		{"from one copy", triple, single, nil, false},
		{"the peer has finished the change", triple, single, peer(triple, none), true},
		{"the peer is in the change too", triple, single, peer(triple, []events.Cluster{single.Cluster()}), false},
		{"the peer does not know", triple, single, peer(triple, nil), false},
		{"the peer has another map", triple, single, peer(double, none), false},
		{"to one copy", pinned(t, 2, 1, names), double, peer(pinned(t, 2, 1, names), none), false},
	} {
		table := members.New(members.Self{Name: "linux", Store: storeUpTo(new(minute(1)))}, tt.now, mapList(tt.earlier))
		if got := table.StoreFacts(tt.peer).Replicated; got != tt.want {
			t.Errorf("%s: Replicated = %v, want %v", tt.name, got, tt.want)
		}
	}

	if !viewDuring(t, triple, mapList(single), names).Replicated() {
		t.Error("keys do not count as replicated after all nodes have handed over")
	}
}

// A node that discards its store keeps the maps in use, if a peer with the same map knows them.
func TestTable_ObsoleteStoreKeepsMaps(t *testing.T) {
	const names = "linux mac android"
	before, now := pinned(t, 1, 2, names).Cluster(), pinned(t, 2, 3, names).Cluster()
	for _, tt := range []struct {
		name    string
		held    events.Cluster // by the peer
		earlier []events.Cluster
		want    string // epochs
	}{
		{"during a change", now, []events.Cluster{before}, "[2 1]"},
		{"after it", now, []events.Cluster{}, "[2]"},
		{"the peer does not know", now, nil, "[]"},
		{"the peer is behind", before, []events.Cluster{}, "[]"},
	} {
		self := members.Self{Name: "linux", Run: minute(10), Store: storeUpTo(new(minute(1)))}
		answer := info(t, "mac", tt.held, true)
		answer.Earlier = tt.earlier
		answer.HeldBefore = minute(2)
		obsolete, ok := errors.AsType[*members.ObsoleteError](members.New(self, mustMap(t, now), nil).Conflict(answer))
		if !ok {
			t.Fatalf("%s: the store is not obsolete", tt.name)
		}

		var epochs []uint64
		for _, c := range obsolete.Maps {
			epochs = append(epochs, c.Epoch)
		}
		if got := fmt.Sprint(epochs); got != tt.want {
			t.Errorf("%s: the maps have the epochs %s, want %s", tt.name, got, tt.want)
		}
	}
}
