package clustercmd

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"dht/client"
	"dht/events"
	"dht/nodes/placement"
)

// sized returns a map with the given rules, and nodes that each store 1 GB and have the given free space in GB.
func sized(t *testing.T, copies events.Copies, rules []string, free ...int64) (*placement.Map, []client.NodeStatus) {
	t.Helper()
	c := events.Cluster{Name: "home", Epoch: 1, Copies: copies}
	var nodes []client.NodeStatus
	for i, rule := range rules {
		name := fmt.Sprint("n", i)
		c.Nodes = append(c.Nodes, events.Member{Name: name, Rule: rule})
		nodes = append(nodes, client.NodeStatus{Name: name, Up: true,
			Info: events.Info{Keys: 1000, Bytes: 1e9, Disk: events.Disk{Free: free[i] * 1e9, Size: 1e13}}})
	}
	m, err := placement.New(c)
	if err != nil {
		t.Fatal(err)
	}
	return m, nodes
}

func TestProposeWeights(t *testing.T) {
	const o, md5 = "otherwise", "md5 % 2 == 0"
	for _, c := range []struct {
		copies events.Copies
		rules  []string
		free   []int64
		want   string
	}{
		{1, []string{o, o, o}, []int64{100, 200, 300}, "otherwise; otherwise weight 2; otherwise weight 3"},
		{1, []string{md5, o, o}, []int64{1, 100, 400}, md5 + "; otherwise; otherwise weight 4"},
		{1, []string{o + " weight 9", o}, []int64{100, 100}, "otherwise; otherwise"},
		{3, []string{o, o, o, o}, []int64{100, 300, 300, 300}, "otherwise; otherwise weight 6; otherwise weight 6"},
		{1, []string{o, o, o}, []int64{100, 104, 98}, "the weights match"},
		{3, []string{o, o, o}, []int64{1, 100, 400}, "every node stores every key"},
		{1, []string{md5, o}, []int64{1, 100}, "no two"},
		{1, []string{md5, "md5 % 2 == 1"}, []int64{1, 100}, "no two"},
	} {
		m, got, err := proposeWeights(sized(t, c.copies, c.rules, c.free...))
		if m != nil {
			got = ""
			for _, n := range m.Cluster().Nodes {
				got += n.Rule + "; "
			}
		}
		if err != nil || !strings.Contains(got, c.want) {
			t.Errorf("%d copies, %q, %v GB: got %q, %v; want %q", c.copies, c.rules, c.free, got, err, c.want)
		}
	}
}

func TestProposeWeights_UnknownSpace(t *testing.T) {
	m, nodes := sized(t, 1, []string{"otherwise", "otherwise"}, 1, 100)
	nodes[1].Info.Disk = events.Disk{}
	if _, _, err := proposeWeights(m, nodes); !errors.Is(err, events.ErrRefused) {
		t.Errorf("with a node that reports no disk: %v, want refused", err)
	}
	nodes[1].Up = false
	if _, _, err := proposeWeights(m, nodes); !errors.Is(err, events.ErrUnreachable) {
		t.Errorf("with a node down: %v, want unreachable", err)
	}
}

func TestShortages(t *testing.T) {
	before, nodes := sized(t, 1, []string{"otherwise", "otherwise", "otherwise"}, 5, 5, 0)
	nodes[0].Info.Disk.Free = 600e6 // half of n2's data is 500 MB, and more in the journal
	c := before.Cluster()
	c.Nodes = c.Nodes[:2]
	after, err := placement.New(c)
	if err != nil {
		t.Fatal(err)
	}
	change := placement.Compare(before, after)
	got := measureUsage(t.Context(), nil, nodes, before, &change).shortages(change)
	if !slices.EqualFunc(got, []string{"n0"}, func(s shortage, name string) bool { return s.Node == name }) {
		t.Errorf("got %+v, want only n0", got)
	}
}
