package clustercmd

import (
	"fmt"
	"strings"
	"testing"

	"dht/client"
	"dht/events"
	"dht/nodes/placement"
)

// mapOf returns a map with one node for each letter of names. lost holds the epochs in which nodes were given up.
func mapOf(epoch uint64, copies events.Copies, names string, lost map[string]uint64) events.Cluster {
	m := events.Cluster{Name: "x", Epoch: epoch, Copies: copies, Lost: lost}
	for name := range strings.SplitSeq(names, "") {
		m.Nodes = append(m.Nodes, events.Member{Name: name, Rule: "otherwise"})
	}
	return m
}

// reporting returns the status of a node that uses m, and knows that keys are moving from exactly the earlier maps.
func reporting(m events.Cluster, earlier ...events.Cluster) client.NodeStatus {
	return client.NodeStatus{Up: true, Info: events.Info{Cluster: m, Earlier: append([]events.Cluster{}, earlier...)}}
}

func TestDeparture_Verdict(t *testing.T) {
	type lost = map[string]uint64
	type status = []client.NodeStatus
	const stop = "Every key is where it belongs. You can now stop x."
	const notYet = "not known to be complete"

	one, drained, dead := mapOf(1, 1, "abx", nil), mapOf(2, 1, "ab", nil), mapOf(2, 1, "ab", lost{"x": 2})
	three, deadOfThree := mapOf(1, 3, "abcyx", nil), mapOf(2, 3, "abcy", lost{"x": 2})
	restarted := client.NodeStatus{Up: true, Info: events.Info{Cluster: drained}}

	for name, tt := range map[string]struct {
		before   client.NodeStatus
		applied  events.Cluster
		loseKeys bool
		after    status
		want     string // all lines, or a part of the error
	}{
		"drained":         {reporting(one), drained, false, status{reporting(drained), {}}, stop},
		"leaving already": {reporting(drained, one), drained, false, status{reporting(drained)}, stop},
		"a later change is going": {reporting(one), drained, false,
			status{reporting(mapOf(3, 1, "abc", nil), drained)}, stop},
		"never a member": {reporting(drained), drained, false, status{reporting(drained)}, `no node "x"`},

		"nobody answers":        {reporting(one), drained, false, status{{}, {}}, notYet},
		"nobody knows":          {reporting(one), drained, false, status{restarted}, notYet},
		"only an old map":       {reporting(one), drained, false, status{reporting(one)}, notYet},
		"a member has that map": {reporting(one), drained, false, status{reporting(drained), reporting(one)}, notYet},
		"a member waits": {reporting(one), drained, false,
			status{reporting(drained), reporting(drained, one)}, notYet},

		"called off": {reporting(one), drained, false, status{reporting(mapOf(3, 1, "abx", nil))}, "added x again"},
		"called off, as only one member knows": {reporting(one), drained, false,
			status{reporting(mapOf(3, 1, "abx", nil)), reporting(drained)}, "added x again"},
		"dead, and invited": {reporting(one), dead, true,
			status{reporting(mapOf(3, 1, "abx", dead.Lost))}, "added x again"},

		"keys given up on request": {reporting(one), dead, true, status{reporting(dead)},
			"The change is complete. Keys that were only on x are gone: load a dump with --missing."},
		"keys given up without the flag": {reporting(one), dead, false, status{reporting(dead)}, "has given x up"},
		"given up by another command": {reporting(one), drained, false,
			status{reporting(mapOf(3, 1, "ab", lost{"x": 3}))}, "has given x up"},
		"its receiver is given up": {reporting(one), drained, false,
			status{reporting(mapOf(3, 1, "a", lost{"b": 3}))}, "has given b up"},
		"given up long ago": {reporting(mapOf(5, 1, "abx", lost{"x": 2})), mapOf(6, 1, "ab", lost{"x": 2}), false,
			status{reporting(mapOf(6, 1, "ab", lost{"x": 2}))}, stop},
		"one dead of three copies": {reporting(three), deadOfThree, false, status{reporting(deadOfThree)},
			"Every key is where it belongs."},
		"the second dead of three copies": {reporting(mapOf(2, 3, "abcx", lost{"y": 2}), three),
			mapOf(3, 3, "abc", lost{"x": 3, "y": 2}), true, status{reporting(mapOf(3, 3, "abc", lost{"x": 3, "y": 2}))},
			"The change is complete. Any writes that only x and y had are gone: if keys are missing, " +
				"load a dump with --missing."},
		"a second one follows": {reporting(three), deadOfThree, false,
			status{reporting(mapOf(3, 3, "abc", lost{"x": 2, "y": 3}))}, "x and y were given up"},
	} {
		applied, err := placement.Parse(tt.applied)
		if err != nil {
			t.Fatal(name, err)
		}

		d := departure{removed: []string{"x"}, before: status{tt.before}, applied: applied, loseKeys: tt.loseKeys}
		lines, err := d.verdict(tt.after)
		succeeds := strings.HasSuffix(tt.want, ".")
		if succeeds && (err != nil || strings.Join(lines, " ") != tt.want) {
			t.Errorf("%s: got %q and %v, want %q", name, lines, err, tt.want)
		}
		if !succeeds && (lines != nil || !strings.Contains(fmt.Sprint(err), tt.want)) {
			t.Errorf("%s: got %q and %v, want the error %q", name, lines, err, tt.want)
		}
	}
}

func TestCheckNoKeysLost_NamesTransactions(t *testing.T) {
	cluster := mapOf(1, 1, "ay", nil)
	current, err := placement.New(cluster)
	if err != nil {
		t.Fatal(err)
	}
	a := reporting(cluster)
	a.Name = "a"
	a.Info.StuckKeys = map[string]int{"y": 2, "z": 5}

	const want = "or pass --lose-keys, which may also undo the unfinished transactions on 2 other keys"
	err = checkNoKeysLost([]client.NodeStatus{a, {Name: "y"}}, current, []string{"y"})
	if !strings.HasSuffix(fmt.Sprint(err), want) {
		t.Errorf("got %v, want it to end in %q", err, want)
	}
}

// Two dead nodes are drained in turn. Unless the first change is complete, keys may be on only those two.
func TestMarkLost_SecondDeadNode(t *testing.T) {
	first := mapOf(2, 3, "abcy", map[string]uint64{"x": 2})
	maps, err := placement.ParseAll([]events.Cluster{first, mapOf(3, 3, "abc", first.Lost)})
	if err != nil {
		t.Fatal(err)
	}

	const refusal = "refused: keys may exist only on y (down), now that x is given up: " +
		"restart first, or pass --lose-keys"
	for want, a := range map[string]client.NodeStatus{
		refusal: reporting(first, mapOf(1, 3, "abcyx", nil)),
		"<nil>": reporting(first),
	} {
		a.Name = "a"
		a.Info.Keys = 300
		nodes := []client.NodeStatus{a, {Name: "y", Expected: 0.75}}
		if _, err := markLost(nodes, maps[0], maps[1], false); fmt.Sprint(err) != want {
			t.Errorf("got %v, want %s", err, want)
		}
		if _, err := markLost(nodes, maps[0], maps[1], true); err != nil {
			t.Errorf("with --lose-keys: %v", err)
		}
	}
}
