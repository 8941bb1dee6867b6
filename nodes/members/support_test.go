package members_test

import (
	"errors"
	"testing"

	"dht/events"
	"dht/events/feature"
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
