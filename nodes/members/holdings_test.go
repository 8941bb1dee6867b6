package members_test

import (
	"testing"

	"dht/events"
	"dht/nodes/members"
)

// A node remembers the newest version of each peer's store. Reports from an older or another store do not erase that.
func TestTable_RemembersHoldings(t *testing.T) {
	type report struct {
		newest, origin events.Version
		filling        bool
	}
	var none events.Version
	store, other := minute(-2), minute(-1)
	known := report{newest: minute(5), origin: store}
	for _, tt := range []struct {
		name    string
		copies  events.Copies
		saved   report // by this node's previous process
		reports []report
		want    report
	}{
		{"the first report", 3, report{}, []report{known}, known},
		{"the store grows", 3, report{}, []report{{minute(1), store, false}, known}, known},
		{"it grows after this node's restart", 3, report{minute(1), store, false}, []report{known}, known},
		{"an older copy", 3, known, []report{{minute(1), store, false}}, known},
		{"another store", 3, known, []report{{minute(9), other, false}}, known},
		{"an empty store", 3, known, []report{{}}, known},
		{"a release without store IDs", 3, known, []report{{minute(9), none, false}}, report{minute(9), store, false}},
		{"saved without a store ID", 3, report{newest: minute(1)}, []report{known, {minute(9), other, false}}, known},
		{"a refill", 3, known, []report{{minute(1), other, true}}, report{minute(1), other, false}},
		{"after a refill", 3, known, []report{{none, other, true}, {minute(1), store, false}},
			report{minute(1), store, false}},
		{"nothing to refill from", 1, known, []report{{minute(1), other, true}}, known},
	} {
		for _, byInfo := range []bool{false, true} {
			c := cluster(1)
			c.Copies = tt.copies
			self := members.Self{Name: "linux"}
			if !tt.saved.newest.IsZero() {
				self.Remembered = map[string]events.Version{"mac": tt.saved.newest}
			}
			if !tt.saved.origin.IsZero() {
				self.Origins = map[string]events.Version{"mac": tt.saved.origin}
			}
			table := members.New(self, mustMap(t, c), nil)

			for _, r := range tt.reports {
				if byInfo {
					table.RecordInfo(events.Info{Node: "mac", Newest: r.newest, Origin: r.origin, Filling: r.filling},
						events.PathNATS, noon)
				} else {
					table.Beat(events.Beat{Node: "mac", Newest: r.newest, Origin: r.origin, Filling: r.filling},
						events.PathNATS, noon)
				}
			}

			newest, origins := table.HoldingOf("mac")
			one := report{newest: newest["mac"], origin: origins["mac"]}
			all := report{newest: table.Remembered()["mac"], origin: table.Origins()["mac"]}
			if one != tt.want || all != tt.want {
				t.Errorf("%s, by info = %v: got %v and %v, want %v", tt.name, byInfo, one, all, tt.want)
			}
		}
	}
}

// A node that has left or rejoined starts empty, so its holding is forgotten. No other change of the map does that.
func TestTable_ForgetsHoldings(t *testing.T) {
	changed := func(epoch uint64, kind events.MapChangeKind) events.Cluster {
		c := cluster(4, "pi")
		c.Changes = []events.MapChange{{Epoch: epoch, Kind: kind, Node: "pi"}}
		return c
	}
	for _, tt := range []struct {
		name string
		next events.Cluster
		kept bool
	}{
		{"it has left", cluster(4), false},
		{"it has rejoined", changed(4, events.NodeJoined), false},
		{"it has rejoined in a map that this node has missed", changed(3, events.NodeJoined), false},
		{"it had joined before", changed(2, events.NodeJoined), true},
		{"its rule has changed", changed(4, events.ChangedRule), true},
	} {
		table := table(t, cluster(2, "pi"))
		table.RecordInfo(info(t, "pi", cluster(2, "pi"), true), events.PathNATS, noon)
		table.SetMap(mustMap(t, tt.next), nil, false)
		if _, kept := table.Remembered()["pi"]; kept != tt.kept {
			t.Errorf("%s: the holding is kept: %v, want %v", tt.name, kept, tt.kept)
		}
	}
}

// Only answers can show that a store is outdated, so heartbeats do not count toward the quorum that accepts it.
func TestTable_StoreIsJudgedUntilQuorumAnswers(t *testing.T) {
	for copies, needed := range map[events.Copies]int{2: 1, 3: 1, 4: 2, 5: 2} {
		c := cluster(1, "pi", "nas")
		c.Copies = copies
		table := members.New(members.Self{Name: "linux", Store: storeUpTo(new(minute(1)))}, mustMap(t, c), nil)
		for answers, name := range []string{"mac", "android", "pi"} {
			table.Beat(events.Beat{Node: name}, events.PathNATS, noon)
			if judged := table.StoreFacts(nil).CoveredAtStart != nil; judged != (answers < needed) {
				t.Errorf("%d copies, %d answers: the store is still judged: %v", copies, answers, judged)
			}
			table.RecordInfo(info(t, name, c, true), events.PathNATS, noon)
		}
	}
}
