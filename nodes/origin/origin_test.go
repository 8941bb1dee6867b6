package origin_test

import (
	"testing"
	"time"

	"dht/events"
	"dht/nodes/origin"
	"dht/nodes/placement"
)

// at returns a version from the given minute.
func at(minute int) events.Version {
	return events.LastAt(time.Unix(1_790_000_000+60*int64(minute), 0))
}

// The box's first store was created at minute 1, and has records up to minute 5. Its replacement is from minute 9.
var firstID, lastWrite, secondID = at(1), at(5), at(9)

// The stores with which the box may start.
var (
	intact    = origin.Store{ID: firstID, Newest: lastWrite}
	restored  = origin.Store{ID: firstID, Newest: at(2)}
	waiting   = origin.Store{ID: firstID, Newest: at(2), Lacks: lastWrite} // restored, and found out
	created   = origin.Store{ID: secondID, IsNew: true}
	missing   = origin.Store{ID: secondID, Missing: secondID, IsNew: true}
	unaware   = origin.Store{ID: secondID, Newest: at(10)} // has served without evidence
	foundOut  = origin.Store{ID: secondID, Missing: lastWrite, Newest: at(10)}
	confirmed = origin.Store{Missing: secondID, Newest: at(10)}
	accepted  = origin.Store{Missing: secondID, LostUpTo: secondID, Newest: at(10)}
)

var ranBefore = origin.LastRun{IsRecorded: true, Epoch: 1}

// layout returns a map of the box and two other nodes. An empty rule leaves the box out.
func layout(epoch uint64, copies events.Copies, rule string, edits ...func(*events.Cluster)) *placement.Map {
	c := events.Cluster{Name: "home", Epoch: epoch, Copies: copies}
	if rule != "" {
		c.Nodes = append(c.Nodes, events.Member{Name: "box", Rule: rule})
	}
	c.Nodes = append(c.Nodes, events.Member{Name: "mac", Rule: "otherwise"}, events.Member{Name: "pi", Rule: "otherwise"})
	for _, edit := range edits {
		edit(&c)
	}

	m, err := placement.New(c)
	if err != nil {
		panic(err)
	}
	return m
}

func leftIn(epoch uint64) func(*events.Cluster) {
	return func(c *events.Cluster) {
		c.Changes = append(c.Changes, events.MapChange{Epoch: epoch, Kind: events.NodeLeft, Node: "box"})
	}
}

func lostIn(epoch uint64) func(*events.Cluster) {
	return func(c *events.Cluster) { c.Lost = map[string]uint64{"box": epoch} }
}

var (
	one     = layout(1, 1, "otherwise")
	moved   = layout(2, 1, `prefix "box/"`)
	two     = layout(2, 2, "otherwise")
	keyless = layout(2, 1, "nothing")
	settled = []*placement.Map{}
)

// witness returns the info of a peer under m that remembers the box's first store.
func witness(m *placement.Map) *events.Info {
	info := stranger(m)
	info.Remembers = map[string]events.Version{"box": lastWrite}
	info.Origins = map[string]events.Version{"box": firstID}
	return info
}

// stranger returns the info of a peer under m that remembers nothing of the box.
func stranger(m *placement.Map) *events.Info {
	return &events.Info{Node: "mac", Map: m.ID(), Cluster: m.Cluster()}
}

func with(s origin.Store, edit func(*origin.Store)) origin.Store {
	edit(&s)
	return s
}

func inStream(s *origin.Store) { s.InStream = true }

func behind(s *origin.Store) { s.Newest = at(3) }

func confirmedAt(minute int) func(*origin.Store) {
	return func(s *origin.Store) { s.Confirmed = at(minute) }
}

func TestDecide(t *testing.T) {
	type facts = origin.Facts
	fromOne := []*placement.Map{one}
	rejoined := layout(3, 1, "otherwise", leftIn(2))
	othersLeft := layout(3, 1, "otherwise", func(c *events.Cluster) {
		c.Changes = []events.MapChange{
			{Epoch: 2, Kind: events.NodeLeft, Node: "nas"},
			{Epoch: 3, Kind: events.ChangedRule, Node: "box"},
		}
	})
	sameStore := with(missing, func(s *origin.Store) { s.Origin = events.Origin{ID: firstID, Missing: firstID} })

	tests := []struct {
		name  string
		facts facts
		want  origin.Verdict
	}{
		{"first run", facts{Store: created, Map: one, Earlier: settled}, origin.Serve},
		{"first run at two copies", facts{Store: created, Map: two}, origin.Refill},
		{"intact", facts{Store: intact, LastRun: ranBefore, Map: one, Peer: witness(one)}, origin.Serve},

		{"has served, but stored nothing",
			facts{Store: origin.Store{Origin: intact.Origin}, LastRun: ranBefore, Map: one}, origin.Serve},
		{"empty at two copies, beside a witness",
			facts{Store: created, Map: two, Replicated: true, Peer: witness(two)}, origin.Refill},

		{"empty after a run", facts{Store: created, LastRun: ranBefore, Map: one}, origin.Missing},
		{"empty after a run, at two copies", facts{Store: created, LastRun: ranBefore, Map: two}, origin.Refill},
		{"empty on the way to two copies",
			facts{Store: created, LastRun: ranBefore, Map: two, Earlier: fromOne}, origin.Missing},
		{"an empty leaf", facts{Store: created, LastRun: ranBefore, Map: keyless}, origin.Serve},
		{"an empty leaf that once had keys",
			facts{Store: created, Map: keyless, Earlier: settled, Peer: witness(keyless)}, origin.Serve},
		{"an empty leaf that may still have had keys",
			facts{Store: created, Map: keyless, Peer: witness(keyless)}, origin.Missing},
		{"empty and about to join",
			facts{Store: created, LastRun: ranBefore, Map: layout(2, 1, ""), Earlier: settled}, origin.Serve},
		{"empty and given up",
			facts{Store: missing, LastRun: ranBefore, Map: layout(2, 1, "", lostIn(2)), Earlier: fromOne}, origin.Serve},
		{"a refill that the change to one copy has overtaken", facts{
			Store: with(created, func(s *origin.Store) { s.Newest = lastWrite }), LastRun: ranBefore, Map: moved,
		}, origin.Serve},

		{"a peer remembers another store", facts{Store: unaware, Map: one, Peer: witness(one)}, origin.Missing},
		{"a store without an ID is older, not confirmed", facts{
			Store: origin.Store{Newest: at(2)}, Map: one, Peer: witness(one),
		}, origin.Older},
		{"a peer of an earlier map does", facts{Store: unaware, Map: moved, Peer: witness(one)}, origin.Serve},

		{"missing, and the record is gone", facts{Store: missing, Map: one, Earlier: settled}, origin.Missing},
		{"missing, and a peer knows nothing",
			facts{Store: missing, LastRun: ranBefore, Map: one, Earlier: settled, Peer: stranger(one)}, origin.Missing},
		{"missing, and there are two copies by now", facts{Store: missing, Map: two, Earlier: settled}, origin.Refill},
		{"missing, and the keys have moved away", facts{Store: missing, Map: keyless, Earlier: settled}, origin.Serve},
		{"missing, and they may still be moving", facts{Store: missing, Map: keyless}, origin.Missing},
		{"missing and drained", facts{Store: missing, Map: layout(2, 1, "", leftIn(2)), Earlier: settled}, origin.Serve},
		{"missing under a map from before it joined",
			facts{Store: missing, Map: layout(1, 1, ""), Earlier: settled}, origin.Missing},
		{"joined anew since the last run",
			facts{Store: missing, LastRun: ranBefore, Map: rejoined, Peer: stranger(rejoined)}, origin.Serve},
		{"joined anew before the last run", facts{
			Store: missing, LastRun: origin.LastRun{IsRecorded: true, Epoch: 3}, Map: rejoined, Peer: stranger(rejoined),
		}, origin.Missing},
		{"joined anew, and the last run is undated", facts{
			Store: missing, LastRun: origin.LastRun{IsRecorded: true}, Map: rejoined, Peer: stranger(rejoined),
		}, origin.Missing},
		{"joined anew, but another peer has remembered keys",
			facts{Store: foundOut, LastRun: ranBefore, Map: rejoined, Peer: stranger(rejoined)}, origin.Missing},
		{"joined anew, and the peer remembers keys since",
			facts{Store: sameStore, LastRun: ranBefore, Map: rejoined, Peer: witness(rejoined)}, origin.Missing},
		{"joined anew under another map",
			facts{Store: missing, LastRun: ranBefore, Map: one, Peer: stranger(rejoined)}, origin.Missing},
		{"has never left",
			facts{Store: missing, LastRun: ranBefore, Map: othersLeft, Peer: stranger(othersLeft)}, origin.Missing},
		{"found out, and there are two copies by now",
			facts{Store: foundOut, Map: two, Earlier: settled, Replicated: true, Peer: witness(two)}, origin.SetAside},
		{"the same, before a peer has sent its maps",
			facts{Store: foundOut, Map: two, Earlier: settled, Replicated: true}, origin.Missing},
		{"the same in a stream", facts{
			Store: with(foundOut, inStream), Map: two, Earlier: settled, Replicated: true, Peer: witness(two),
		}, origin.Missing},

		{"confirmed", facts{Store: confirmed, LastRun: ranBefore, Map: one, Peer: witness(one)}, origin.Serve},
		{"confirmed, and still empty", facts{
			Store: origin.Store{Origin: confirmed.Origin, IsNew: true}, LastRun: ranBefore, Map: one, Peer: witness(one),
		}, origin.Serve},
		{"confirmed, and still empty at two copies", facts{
			Store: origin.Store{Origin: confirmed.Origin}, Map: two, Replicated: true, Peer: witness(two),
		}, origin.Serve},

		{"restored", facts{Store: restored, Map: one, Peer: witness(one)}, origin.Older},
		{"restored, and no peer is up", facts{Store: waiting, Map: one}, origin.Older},
		{"restored, and it has stored a record since it was found out", facts{
			Store: with(waiting, func(s *origin.Store) { s.Newest = at(10) }), Map: one, Peer: witness(one),
		}, origin.Older},
		{"restored and confirmed",
			facts{Store: with(waiting, confirmedAt(5)), Map: one, Peer: witness(one)}, origin.ServeOlder},
		{"restored from a backup that had been confirmed",
			facts{Store: with(restored, confirmedAt(3)), Map: one, Peer: witness(one)}, origin.Older},
		{"restored under a release that asked for no confirmation", facts{
			Store: with(restored, func(s *origin.Store) { s.LostUpTo = lastWrite }), Map: one, Peer: witness(one),
		}, origin.ServeOlder},
		{"restored without keys",
			facts{Store: restored, Map: keyless, Earlier: settled, Peer: witness(keyless)}, origin.ServeOlder},
		{"restored while its keys move away",
			facts{Store: restored, Map: keyless, Earlier: fromOne, Peer: witness(keyless)}, origin.Older},
		{"restored in a stream at one copy",
			facts{Store: with(restored, inStream), Map: one, Peer: witness(one)}, origin.ServeOlder},
		{"a confirmation does not count at two copies", facts{
			Store: with(restored, confirmedAt(9)), Map: two, Replicated: true, Peer: witness(two),
		}, origin.SetAside},
		{"restored at two copies", facts{Store: restored, Map: two, Replicated: true, Peer: witness(two)}, origin.SetAside},
		{"restored in a stream",
			facts{Store: with(restored, inStream), Map: two, Replicated: true, Peer: witness(two)}, origin.Serve},
		{"refilled with less than a peer remembers", facts{
			Store: with(restored, func(s *origin.Store) { s.IsRefilled = true }),
			Map:   two, Replicated: true, Peer: witness(two),
		}, origin.Serve},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			test.facts.Name = "box"
			if got := origin.Decide(test.facts); got.Verdict != test.want {
				t.Errorf("Decide() = %+v, want the verdict %d", got, test.want)
			}
		})
	}
}

// A store adopts a newer map only if no other store of its node can have taken part in that change.
func TestDecide_NewerMap(t *testing.T) {
	var (
		adopts   = origin.Decision{Verdict: origin.Serve}
		older    = origin.Decision{Verdict: origin.SetAside}
		diverged = origin.Decision{Verdict: origin.SetAside, Diverged: true}
		givenUp  = origin.Decision{Verdict: origin.SetAside, GivenUp: true}
	)
	fromOne := []*placement.Map{one}
	written := with(restored, func(s *origin.Store) { s.Newest = at(10) })

	tests := []struct {
		name             string
		store            origin.Store
		from, to         *placement.Map
		earlier          []*placement.Map
		voted, misplaced bool
		want             origin.Decision
	}{
		{name: "a change in progress", store: intact, from: one, to: two, earlier: fromOne, misplaced: true, want: adopts},
		{name: "the peer does not know", store: intact, from: one, to: two, misplaced: true, want: adopts},
		{name: "a change that did not affect it", store: intact, from: one, to: moved, earlier: settled, want: adopts},
		{name: "a leaf", store: intact, from: keyless, to: layout(3, 2, "nothing"), earlier: settled, want: adopts},

		{name: "restored from one copy", store: restored, from: one, to: two, earlier: settled, want: older},
		{name: "and written since", store: written, from: one, to: two, earlier: settled, want: diverged},
		{name: "and a further change is in progress", store: restored, from: one, to: layout(3, 3, "otherwise"),
			earlier: []*placement.Map{two}, want: older},
		{name: "restored with keys that have moved", store: restored, from: one, to: moved, earlier: settled,
			misplaced: true, want: diverged},
		{name: "restored from two copies", store: restored, from: two, to: layout(3, 1, "otherwise"), earlier: settled,
			misplaced: true, want: diverged},
		{name: "restored between maps with two copies", store: restored, from: two, to: layout(3, 2, "otherwise"),
			earlier: settled, want: adopts},
		{name: "restored in a stream", store: with(restored, inStream), from: one, to: two, earlier: settled, want: adopts},

		{name: "missing, and able to refill", store: missing, from: one, to: two, earlier: settled, want: adopts},
		{name: "a replacement that has served", store: unaware, from: one, to: two, earlier: fromOne, want: diverged},
		{name: "the same with a clock that is behind", store: with(unaware, behind), from: one, to: two, earlier: settled,
			want: diverged},
		{name: "confirmed with such a clock", store: with(accepted, behind), from: one, to: two, earlier: settled,
			want: diverged},
		{name: "confirmed, and refilled since", store: confirmed, from: two, to: layout(3, 3, "otherwise"),
			earlier: []*placement.Map{two}, want: adopts},
		{name: "confirmed, after the change", store: accepted, from: one, to: two, earlier: settled, want: diverged},
		{name: "confirmed alone, during it", store: confirmed, from: one, to: two, earlier: fromOne, want: diverged},
		{name: "confirmed alone, with keys of others", store: confirmed, from: one, to: moved, earlier: fromOne,
			misplaced: true, want: diverged},
		{name: "confirmed alone, without them", store: confirmed, from: one, to: moved, earlier: fromOne, want: adopts},
		{name: "confirmed, and has voted", store: confirmed, from: one, to: two, earlier: fromOne, voted: true, want: adopts},
		{name: "confirmed, and has met the others", store: accepted, from: one, to: two, earlier: fromOne, want: adopts},

		{name: "given up", store: intact, from: one, to: layout(2, 1, "", lostIn(2)), earlier: fromOne, want: givenUp},
		{name: "given up and empty", store: missing, from: one, to: layout(2, 1, "", lostIn(2)), want: adopts},
		{name: "given up before its map", store: intact, from: moved, to: layout(3, 1, "otherwise", lostIn(2)), want: adopts},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			got := origin.Decide(origin.Facts{
				Name:    "box",
				Store:   test.store,
				Map:     test.to,
				Earlier: test.earlier,
				Peer:    witness(test.to),
				Change: &origin.Change{
					From:              test.from,
					IsReported:        true,
					Voted:             func() bool { return test.voted },
					HoldsKeysOfOthers: func(*placement.Map) bool { return test.misplaced },
				},
			})

			if (got.Reason != "") != (got.Verdict == origin.SetAside) {
				t.Errorf("the verdict %d has the reason %q", got.Verdict, got.Reason)
			}
			got.Reason = ""
			if got != test.want {
				t.Errorf("Decide() = %+v, want %+v", got, test.want)
			}
		})
	}
}
