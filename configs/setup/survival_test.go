package setup_test

import (
	"strings"
	"testing"

	"dht/configs"
	"dht/configs/setup"
	"dht/events"
	"dht/nodes/placement"
)

func TestSurvival(t *testing.T) {
	const three, halves = "otherwise,otherwise,otherwise", "md5 % 2 == 0,md5 % 2 == 1"
	for _, tt := range []struct {
		copies      events.Copies
		rules, want string
	}{
		{1, "otherwise", "If a is down, its keys are unavailable."},
		{1, halves + ",otherwise", "If a or b is down, its keys are unavailable. No key depends on c."},
		{1, three + "," + three, "If a, b, c, d or one of 2 others is down, its keys are unavailable."},
		{2, three, "With 2 copies, some keys become unavailable if a, b or c fails."},
		{2, "otherwise,otherwise", "With 2 copies, all keys become unavailable if a or b fails."},
		{3, three + ",nothing", "With 3 copies, all keys stay available if any one node fails. No key depends on d."},
		{5, three + "," + three, "With 5 copies, all keys stay available if any 2 nodes fail."},
	} {
		c := events.Cluster{Name: "c", Epoch: 1, Copies: tt.copies}
		for i, rule := range strings.Split(tt.rules, ",") {
			c.Nodes = append(c.Nodes, events.Member{Name: string(rune('a' + i)), Rule: rule})
		}
		m, err := placement.New(c)
		if err != nil {
			t.Fatal(err)
		}
		if got := setup.Survival(m, nil); got != tt.want {
			t.Errorf("got %q, want %q", got, tt.want)
		}
	}
}

func TestSurvival_Leaves(t *testing.T) {
	kinds := map[rune]configs.Node{
		'H': {Rule: "otherwise", Hub: ":7422"},
		'h': {Rule: "nothing", Hub: ":7422"},
		'N': {Rule: "otherwise"},
		'L': {Rule: "otherwise", Leaf: true},
		'l': {Rule: "nothing", Leaf: true},
	}
	const cutsOff = " a is the only hub, so its failure also cuts off "
	for _, tt := range []struct {
		copies      events.Copies
		nodes, want string
	}{
		{3, "HLL", "With 3 copies, all keys become unavailable if a fails." + cutsOff + "b and c."},
		{3, "hLLL", "With 3 copies, all keys become unavailable if a fails." + cutsOff + "b, c and d."},
		{1, "HL", "If a or b is down, its keys are unavailable." + cutsOff + "b."},
		{3, "HHL", "With 3 copies, all keys stay available if any one node fails."},
		{3, "HNNl", "With 3 copies, all keys stay available if any one node fails. No key depends on d."},
		{5, "HHLLL", "With 5 copies, all keys stay available if any one node fails."},
	} {
		c := configs.Config{Name: "c", Epoch: 1, Copies: tt.copies}
		for i, kind := range tt.nodes {
			n := kinds[kind]
			n.Name = string(rune('a' + i))
			c.Nodes = append(c.Nodes, n)
		}
		m, err := c.Map()
		if err != nil {
			t.Fatal(err)
		}
		if got := setup.Survival(m, c.Nodes); got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.nodes, got, tt.want)
		}
	}
}
