package clustercmd

import (
	"strings"
	"testing"

	"dht/client"
	"dht/events"
	"dht/nodes/placement"
)

// nodeStates describes what a node reports in each state. A node that is down reports nothing.
var nodeStates = map[string]events.Info{
	"up":       {},
	"starting": {Unready: "starting"},
	"slow":     {Health: events.HealthBadDisk},
	"damaged":  {Damaged: true},
	"failed":   {Health: events.HealthBadDisk, Unready: "its writes have stopped"},
	"missing":  {Health: events.HealthBadDisk, Unready: "its data is missing", Unavailable: true},
	"full":     {Health: events.HealthBadDisk, Unready: "no space", UnreadySubcode: events.SubcodeReadOnly},
	"read-only": {Health: events.HealthBadDisk, Unready: "read-only", UnreadySubcode: events.SubcodeReadOnly,
		Unwritable: true},
}

// inStates returns the status of the first nodes of m, with one word of states for each.
func inStates(m *placement.Map, states string) (nodes []client.NodeStatus) {
	for i, state := range strings.Fields(states) {
		info, isUp := nodeStates[state]
		info.Cluster = m.Cluster()
		nodes = append(nodes, client.NodeStatus{Name: m.NodeName(i), Up: isUp, Info: info})
	}
	return nodes
}

// withRules returns a map of the nodes a, b, c and so on. rules is separated by commas.
func withRules(t *testing.T, copies events.Copies, rules string) *placement.Map {
	t.Helper()
	c := events.Cluster{Name: "x", Epoch: 1, Copies: copies}
	for i, rule := range strings.Split(rules, ",") {
		c.Nodes = append(c.Nodes, events.Member{Name: string(rune('a' + i)), Rule: rule})
	}
	m, err := placement.New(c)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

const (
	threeEqual = "otherwise,otherwise,otherwise"
	fourEqual  = threeEqual + ",otherwise"
)

func TestCheckCanHandOver(t *testing.T) {
	for _, tt := range []struct {
		copies        events.Copies
		rules, states string
		refused       bool
	}{
		{1, threeEqual, "failed up up", true},
		{1, threeEqual, "read-only up up", true},
		{1, threeEqual, "full up up", false},
		{1, threeEqual, "down up up", false},
		{1, threeEqual, "missing up up", false},
		{1, threeEqual, "damaged up up", false},
		{1, threeEqual, "slow up up", false},
		{1, threeEqual, "starting up up", false},
		{1, "nothing,otherwise", "read-only up", false},
		{3, fourEqual, "failed up up up", false},
		{3, fourEqual, "failed read-only up up", true},
	} {
		m := withRules(t, tt.copies, tt.rules)
		if err := checkCanHandOver(inStates(m, tt.states), m); (err != nil) != tt.refused {
			t.Errorf("%+v: got %v", tt, err)
		}
	}
}

func TestImpairedWarnings(t *testing.T) {
	const (
		toA   = "otherwise,nothing,otherwise"
		fromA = "nothing,otherwise,otherwise"
		idle  = "nothing,otherwise,otherwise,otherwise"
		// a keeps exactly its keys.
		split   = "md5 % 2 == 0,otherwise,otherwise"
		resplit = "md5 % 2 == 0,otherwise,nothing"
	)
	for _, tt := range []struct {
		copies, newCopies events.Copies
		rules, newRules   string
		states, want      string
	}{
		{1, 1, threeEqual, toA, "up up up", ""},
		{1, 1, threeEqual, toA, "full up up", ""},
		{1, 1, threeEqual, toA, "down up up", "a is down"},
		{1, 1, threeEqual, fromA, "down up up", ""},
		{1, 1, split, resplit, "down up up", ""},
		{1, 1, threeEqual, toA, "missing up up", "a does not serve"},
		{1, 1, threeEqual, fromA, "missing up up", ""},
		{1, 1, threeEqual, toA, "damaged up up", "a has damaged data"},
		{1, 1, threeEqual, fromA, "damaged up up", "a has damaged data"},
		{1, 1, split, resplit, "damaged up up", ""},
		{1, 1, split, resplit, "read-only up up", "a cannot store"},
		{1, 1, fromA, threeEqual, "read-only up up", "a cannot store"},
		{1, 1, fromA, "nothing,otherwise,nothing", "read-only up up", ""},
		{1, 2, threeEqual, threeEqual, "down up up", "a is down"},
		{2, 2, threeEqual, fourEqual, "failed up up", "a cannot store"},
		{3, 1, threeEqual, threeEqual, "down up up", "a is down"},
		{3, 3, idle, fourEqual, "down up up up", ""},
		{3, 3, idle, fourEqual, "damaged up up up", ""},
		{3, 3, fourEqual, idle, "read-only up up up", ""},
		{3, 3, idle, fourEqual, "down down up up", "a is down"},
	} {
		before := withRules(t, tt.copies, tt.rules)
		after := withRules(t, tt.newCopies, tt.newRules)
		got := impairedWarnings(inStates(before, tt.states), before, after, placement.Compare(before, after).Moves)

		if text := strings.Join(got, " "); (text == "") != (tt.want == "") || !strings.HasPrefix(text, tt.want) {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}

func TestHidingNode(t *testing.T) {
	const idleA = "nothing,otherwise,otherwise"
	for _, tt := range []struct {
		name              string
		copies, newCopies events.Copies
		rules, newRules   string
		states, want      string
	}{
		{"keys move to it", 1, 1, idleA, threeEqual, "down up up", "a"},
		{"keys move to one that cannot write", 1, 1, idleA, threeEqual, "read-only up up", "a"},
		{"keys move from it", 1, 1, threeEqual, idleA, "down up up", ""},
		{"a node joins", 1, 1, threeEqual, fourEqual, "down up up", ""},
		{"a node joins with a second copy", 1, 2, threeEqual, fourEqual, "down up up", "a"},
		{"it gets one of three copies", 1, 3, threeEqual, threeEqual, "down up up", ""},
		{"it keeps the only copy", 3, 1, threeEqual, threeEqual, "down up up", "a"},
	} {
		before := withRules(t, tt.copies, tt.rules)
		after := withRules(t, tt.newCopies, tt.newRules)
		if got := hidingNode(inStates(before, tt.states), before, after); got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}
