package members_test

import (
	"errors"
	"testing"

	"dht/events"
	"dht/events/feature"
	"dht/nodes/placement"
)

// A feature is in common use only if every node of the maps in use has it, including a node that is leaving.
func TestView_AllSupport(t *testing.T) {
	table := table(t, cluster(1))
	table.SetMap(mustMap(t, cluster(2)), mapList(mustMap(t, cluster(1, "pi"))), false)
	for _, step := range []struct {
		name           string
		info           events.Info
		intents, guest bool
	}{
		{"two nodes are unknown", events.Info{Node: "mac", Intents: true, RedisRevision: 4}, true, false},
		{"the leaving node is unknown", events.Info{Node: "android", Intents: true, RedisRevision: 4}, true, false},
		{"all are current", events.Info{Node: "pi", Intents: true, RedisRevision: 4}, true, true},
		{"one was downgraded", events.Info{Node: "mac"}, false, false},
	} {
		table.Beat(events.Beat{Node: "pi"}, events.PathNATS, noon) // announces no features
		table.RecordInfo(step.info, events.PathNATS, noon)
		view := table.View()
		if view.AllSupport(feature.Intents) != step.intents || view.AllSupport(feature.Guests) != step.guest {
			t.Errorf("%s: got intents %v and guests %v, want %v and %v", step.name,
				view.AllSupport(feature.Intents), view.AllSupport(feature.Guests), step.intents, step.guest)
		}
	}
}

// A node that stores nothing under every map in use need not have the features that only owners use.
func TestView_AllSupport_NodeThatStoresNothing(t *testing.T) {
	withLaptop := func(epoch uint64, rule string) *placement.Map {
		c := cluster(epoch, "laptop")
		c.Nodes[3].Rule = rule
		return mustMap(t, c)
	}
	without := func(epoch uint64) *placement.Map { return mustMap(t, cluster(epoch)) }

	for _, tt := range []struct {
		name      string
		now       *placement.Map
		earlier   []*placement.Map
		isIgnored bool
	}{
		{"the first map", withLaptop(1, "nothing"), nil, true},
		{"a later map", withLaptop(3, "nothing"), mapList(), true},
		{"another node changes", withLaptop(3, "nothing"), mapList(withLaptop(2, "nothing")), true},
		{"it joins", withLaptop(3, "nothing"), mapList(without(2)), true},
		{"it leaves", without(3), mapList(withLaptop(2, "nothing")), true},
		{"it has keys of its own", withLaptop(1, `prefix "laptop/" only`), nil, false},
		{"it gets keys", withLaptop(3, "otherwise"), mapList(withLaptop(2, "nothing")), false},
		{"it had keys", withLaptop(3, "nothing"), mapList(withLaptop(2, "nothing"), withLaptop(1, "otherwise")), false},
		{"the earlier maps are unknown", withLaptop(3, "nothing"), nil, false},
	} {
		table := table(t, cluster(1))
		table.SetMap(tt.now, tt.earlier, false)
		for _, name := range []string{"mac", "android"} {
			current := events.Info{Node: name, Intents: true, Authors: true, Recalls: true, RedisRevision: 4}
			table.RecordInfo(current, events.PathNATS, noon)
		}
		check := func(laptop string, f feature.Feature, want bool) {
			t.Helper()
			if got := table.View().AllSupport(f); got != want {
				t.Errorf("%s, and the laptop %s: AllSupport(%d) = %v, want %v", tt.name, laptop, f, got, want)
			}
		}

		check("is off", feature.Recalls, tt.isIgnored)
		check("is off", feature.Guests, tt.isIgnored)
		check("is off", feature.StagedCommits, false)

		table.RecordInfo(events.Info{Node: "laptop"}, events.PathNATS, noon)
		check("is old", feature.Recalls, tt.isIgnored)
		check("is old", feature.Guests, tt.isIgnored)
		for _, f := range []feature.Feature{feature.StagedCommits, feature.Intents, feature.Authors} {
			check("is old", f, false)
		}
	}
}

// A map is refused if a member would place keys differently, because its release ignores a part of that map.
func TestTable_CheckSupport(t *testing.T) {
	tagged, confined := cluster(2, "pi"), cluster(2, "pi")
	tagged.HashTags = true
	confined.Nodes[3].Rule = "nothing"
	current := events.Info{Node: "mac", HashTags: true, Confines: true}
	for _, tt := range []struct {
		name   string
		next   events.Cluster
		mac    events.Info
		strict bool
		want   error
	}{
		{"hash tags", tagged, current, true, nil},
		{"confinement", confined, current, true, nil},
		{"no hash tags", tagged, events.Info{Node: "mac", Confines: true}, false, events.ErrRefused},
		{"no confinement", confined, events.Info{Node: "mac", HashTags: true}, false, events.ErrRefused},
		{"neither is needed", cluster(2, "pi"), events.Info{Node: "mac"}, true, nil},
		{"an unknown release", tagged, events.Info{}, false, nil},
		{"an unknown release, strictly", tagged, events.Info{}, true, events.ErrRefused},
	} {
		table := table(t, cluster(1))
		table.RecordInfo(events.Info{Node: "android", HashTags: true, Confines: true}, events.PathNATS, noon)
		table.RecordInfo(tt.mac, events.PathNATS, noon)
		if err := table.CheckSupport(mustMap(t, tt.next), tt.strict); !errors.Is(err, tt.want) {
			t.Errorf("%s: CheckSupport() = %v, want %v", tt.name, err, tt.want)
		}
	}
}
