package clustercmd

import (
	"strings"
	"testing"

	"dht/events"
	"dht/nodes/placement"
)

func TestAvailabilityLoss(t *testing.T) {
	// Each letter is a node. The node z is a leaf that stores nothing.
	cluster := func(nodes string, copies events.Copies) *placement.Map {
		c := events.Cluster{Name: "home", Epoch: 2, Copies: copies}
		for name := range strings.SplitSeq(nodes, "") {
			rule := "otherwise"
			if name == "z" {
				rule = "nothing"
			}
			c.Nodes = append(c.Nodes, events.Member{Name: name, Rule: rule})
		}
		m, err := placement.New(c)
		if err != nil {
			t.Fatal(err)
		}
		return m
	}

	for _, test := range []struct {
		name          string
		before, after *placement.Map
		want          string
	}{
		{"a second machine", cluster("a", 1), cluster("ab", 1), "whenever a or b is off; to avoid that, REMEDY."},
		{"one copy to two", cluster("ab", 1), cluster("ab", 2), "whenever a or b is off"},
		{"three copies to two", cluster("abc", 3), cluster("abc", 2), "whenever a, b or c is off"},
		{"five copies to three", cluster("abcde", 5), cluster("abcde", 3), "2 of their nodes are off; to avoid that, keep 5"},
		{"a leaf", cluster("a", 1), cluster("az", 1), ""},
		{"a third machine and copy", cluster("ab", 1), cluster("abc", 3), ""},
		{"a fourth machine", cluster("abc", 3), cluster("abcd", 3), ""},
		{"a replacement", cluster("ab", 1), cluster("ac", 1), ""},
		{"a drain", cluster("ab", 1), cluster("a", 1), ""},
		{"two copies to one", cluster("ab", 2), cluster("ab", 1), ""},
	} {
		got := availabilityLoss(test.before, test.after, "REMEDY")
		if !strings.Contains(got, test.want) || (got == "") != (test.want == "") {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
	}
}
