package members_test

import (
	"testing"
	"time"

	"dht/events"
	"dht/nodes/members"
)

func TestOutdated(t *testing.T) {
	at := func(minute int) events.Version { return events.LastAt(noon.Add(time.Duration(minute) * time.Minute)) }
	original := events.Info{Node: "pi", Yields: true, Origin: at(0), Newest: at(5), ID: at(20)}
	for name, tt := range map[string]struct {
		change func(clone, original *events.Info)
		want   bool
	}{
		"older":                    {func(_, _ *events.Info) {}, true},
		"identical":                {func(c, o *events.Info) { c.Newest = o.Newest }, false},
		"older, with later writes": {func(c, _ *events.Info) { c.RestoredUpTo, c.Newest = c.Newest, at(15) }, true},
		"each lacks writes of the other": {func(c, o *events.Info) {
			c.RestoredUpTo, c.Newest, o.RestoredUpTo = c.Newest, at(15), o.Newest
		}, true},
		"the original waits for the writes of the clone": {func(c, o *events.Info) {
			c.RestoredUpTo, c.Newest, o.RestoredUpTo, o.Unavailable = c.Newest, at(15), o.Newest, true
		}, true},
		"unrelated stores that both wait": {func(c, o *events.Info) {
			c.Origin, c.Unavailable, o.RestoredUpTo, o.Unavailable = at(1), true, o.Newest, true
		}, false},
		"both have written, and no peer knows": {func(c, o *events.Info) { c.Newest, o.Newest = at(15), at(25) }, false},
		"several copies":                       {func(c, _ *events.Info) { c.Yields = false }, false},
		"another node":                         {func(c, _ *events.Info) { c.Node = "nas" }, false},
		"an accepted new store":                {func(c, _ *events.Info) { c.Origin = at(1) }, false},
		"a missing store":                      {func(c, _ *events.Info) { c.Origin, c.Unavailable = at(1), true }, true},
	} {
		clone, original := original, original
		clone.Newest, clone.ID = at(2), at(10)
		tt.change(&clone, &original)
		if got := members.Outdated(&clone, &original); got != tt.want {
			t.Errorf("%s: the clone is outdated: %v, want %v", name, got, tt.want)
		}
		if members.Outdated(&original, &clone) {
			t.Errorf("%s: the original is outdated", name)
		}
	}
}

// A process does not exit for a rival that cannot take its place.
func TestOutdated_RivalMustServe(t *testing.T) {
	for name, change := range map[string]func(clone, rival *events.Info){
		"another cluster":   func(_, r *events.Info) { r.Cluster.Name = "else" },
		"several copies":    func(_, r *events.Info) { r.Yields = false },
		"it serves nothing": func(_, r *events.Info) { r.Unavailable = true },
		"it has an empty store too": func(c, r *events.Info) {
			c.Unavailable = true
			r.Origin, r.Newest = minute(1), events.Version{}
		},
		"it is an older clone with later writes": func(_, r *events.Info) { r.RestoredUpTo = minute(1) },
	} {
		clone := events.Info{Node: "pi", Yields: true, Origin: minute(0), Newest: minute(2), ID: minute(10)}
		rival := clone
		rival.Newest = minute(5)
		change(&clone, &rival)
		if members.Outdated(&clone, &rival) {
			t.Errorf("%s: the process exits", name)
		}
	}
}

// An outdated rival may still answer requests for two heartbeat intervals.
func TestTable_RivalIsLeaving(t *testing.T) {
	table := table(t, cluster(1))
	if table.RivalIsLeaving(noon) {
		t.Error("a rival is leaving before any was seen")
	}
	table.NoteRival(noon)
	if end := noon.Add(2 * events.BeatEvery); !table.RivalIsLeaving(end.Add(-1)) || table.RivalIsLeaving(end) {
		t.Error("the rival must count as leaving for exactly two intervals")
	}
}
