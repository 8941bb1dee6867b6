package placement_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"dht/events"
	"dht/nodes/placement"
)

// Among "otherwise" nodes the order of the map decides nothing, and the highest score that is shown wins.
func TestExplain_Scores(t *testing.T) {
	m, err := placement.New(events.Cluster{Name: "lab", Epoch: 1, Copies: 1, Nodes: []events.Member{
		{Name: "linux", Rule: `prefix "l"`}, {Name: "android", Rule: "otherwise"}, {Name: "pi", Rule: "otherwise weight 2"}}})
	if err != nil {
		t.Fatal(err)
	}

	for i := range 50 {
		key := fmt.Append(nil, "k", i)
		e := m.Explain(key)
		best := slices.MaxFunc(e.Trials[1:], func(a, b placement.Trial) int { return strings.Compare(a.Why, b.Why) })
		if !strings.Contains(best.Why, "; score 0.") || best.Node != e.Owners[0] {
			t.Errorf("%s belongs to %s, with the trials %+v", key, e.Owners[0], e.Trials)
		}
		if loser := 3 - m.Index(best.Node); m.Judge(loser, key).Reason != "its score for the key is lower" {
			t.Errorf("%s: the other node's reason is %q", key, m.Judge(loser, key).Reason)
		}
	}

	key := []byte("lamp")
	if why, reason := m.Explain(key).Trials[2].Why, m.Judge(2, key).Reason; why != "another rule claims it" ||
		reason != "linux comes first" {
		t.Errorf("for a key that a rule claims, got %q and %q", why, reason)
	}
}
