package host_test

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"dht/client"
	"dht/client/cli/host"
	"dht/client/cli/host/hosttest"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// groupsOfTheGuide returns the nodes in the tables of "Grow beyond ten nodes": three groups, and the one to add.
func groupsOfTheGuide(t *testing.T) (first, added []events.Member) {
	t.Helper()
	guide, err := os.ReadFile("../../../docs/guides/groups.md")
	if err != nil {
		t.Fatal(err)
	}
	var all []events.Member
	rowPattern := regexp.MustCompile("(?m)^\\| (\\w1, .*) \\| `(.*)` \\|$")
	for _, row := range rowPattern.FindAllStringSubmatch(string(guide), -1) {
		for name := range strings.SplitSeq(row[1], ", ") {
			all = append(all, events.Member{Name: name, Rule: row[2]})
		}
	}
	if len(all) != 12 {
		t.Fatalf("the guide has %d nodes, want 12", len(all))
	}
	return all[:9], all[9:]
}

// TestGroups follows the guide: it adds a group to a running cluster, and then stops one node of each group.
func TestGroups(t *testing.T) {
	needs.Time(t)
	const keys = 200
	first, added := groupsOfTheGuide(t)
	before := events.Cluster{Name: "home", Epoch: 1, Copies: 3, Nodes: slices.Clone(first)}
	for _, n := range added {
		before.Nodes = append(before.Nodes, events.Member{Name: n.Name, Rule: "nothing"})
	}
	url := serverWith(t, "max_payload: 8MB")
	config := hosttest.Config(before, url, t.TempDir())
	f := hosttest.New(t)
	var options []host.Options
	for _, n := range config.Nodes {
		options = append(options, host.Options{Config: config, Node: n})
	}
	f.Start(options...)
	f.AwaitFilled()

	ctx := t.Context()
	cl, err := client.Connect(client.Options{Servers: []string{url}, Timeout: needs.Patience})
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	for i := range keys {
		if _, err := cl.Put(ctx, fmt.Append(nil, "k", i), []byte("v"), client.Level(events.LevelAll)); err != nil {
			t.Fatal(err)
		}
	}

	after := events.Cluster{Name: "home", Epoch: 2, Copies: 3, Nodes: slices.Concat(added, first)}
	if err := cl.Apply(ctx, after); err != nil {
		t.Fatal(err)
	}
	needs.Eventually(t, func() error {
		total := 0
		for _, group := range []string{"a", "b", "c", "d"} {
			n := f.Nodes[group+"1"].Info().Keys
			total += n
			for _, name := range []string{group + "1", group + "2", group + "3"} {
				if info := f.Nodes[name].Info(); info.Keys != n || n < keys/8 || !info.ChangeOver() {
					return fmt.Errorf("%s has %d keys, and the first of its group %d", name, info.Keys, n)
				}
			}
		}
		if total != keys {
			return fmt.Errorf("the groups have %d keys, want %d", total, keys)
		}
		return nil
	})

	for _, name := range []string{"a1", "b2", "c3", "d1"} {
		f.Stop(name)
		f.AwaitDown(name)
	}
	if n := countKeys(t, cl); n != keys {
		t.Errorf("listed %d keys, want %d", n, keys)
	}

	ctx, cancel := context.WithTimeout(ctx, needs.Patience)
	defer cancel()
	changes, err := cl.Watch(ctx, []byte("new"))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := cl.Put(ctx, []byte("new"), []byte("v")); err != nil {
		t.Fatal(err)
	}
	awaitChange(t, changes, "new")
}
