package setup_test

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"dht/configs"
	"dht/configs/setup"
	"dht/nodes/placement"
)

func TestRecord(t *testing.T) {
	for name, test := range map[string]struct {
		node, rule string
		missed     bool // the cluster has a node that the file lacks
		wantEpoch  uint64
	}{
		"last":             {"pi", "otherwise", false, 2},
		"first":            {"pi", `prefix "pi/"`, false, 2},
		"replacing a node": {"mac", "otherwise", false, 2},
		"in a stale file":  {"pi", "otherwise", true, 1},
	} {
		t.Run(name, func(t *testing.T) {
			c, err := setup.Create(t.TempDir(), setup.ClusterFile("home", 1,
				[]setup.Host{{Node: "linux", Address: "192.0.2.1"}, {Node: "mac", Address: "192.0.2.2"}}))
			if err != nil {
				t.Fatal(err)
			}
			before := c.Cluster()
			if test.missed {
				before.Nodes[1].Name = "nas"
			} else if test.node == "mac" {
				before.Nodes = before.Nodes[:1]
			}
			m, _ := placement.New(before)
			after, _ := setup.MapWith(m, test.node, test.rule)
			live, _ := placement.New(after)
			want := setup.NewNode(setup.Host{Node: test.node, Address: "192.0.2.3"}, test.rule, 0)
			if err := setup.Record(c.File, want, []byte("certificate"), live); err != nil {
				t.Fatal(err)
			}
			if c, err = configs.Load(c.File); err != nil {
				t.Fatal(err)
			}
			text, _ := os.ReadFile(c.File)
			if got := c.Nodes[live.Index(test.node)]; !reflect.DeepEqual(got, want) || c.Epoch != test.wantEpoch ||
				!strings.Contains(string(text), "# how many nodes store each key") {
				t.Errorf("the file is now:\n%s", text)
			}
			made, err := setup.Certify(c)
			if err == nil {
				_, err = setup.Distribute(c)
			}
			if _, missing := os.Stat(filepath.Join(c.TLSFolder(), "pi.key")); err != nil || len(made) > 0 || missing == nil {
				t.Errorf("Certify issued certificates for %v, %v; want none, and no key for pi", made, err)
			}
		})
	}
}

// The map lists each node that it has given up, but nobody writes those into a file.
func TestRecordRules_AfterLostNodes(t *testing.T) {
	c, err := setup.Create(t.TempDir(), setup.ClusterFile("home", 1,
		[]setup.Host{{Node: "linux", Address: "192.0.2.1"}, {Node: "mac", Address: "192.0.2.2"}}))
	if err != nil {
		t.Fatal(err)
	}

	cluster := c.Cluster()
	cluster.Lost = map[string]uint64{}
	for i, rule := range []string{"otherwise weight 2", "otherwise weight 3", "otherwise weight 4"} {
		if i == 2 { // a joined machine's file has a [lost] table
			if err := c.Save(); err != nil {
				t.Fatal(err)
			}
		}
		cluster.Epoch += 2
		cluster.Lost[string(rune('a'+i))] = cluster.Epoch - 1
		cluster.Nodes[0].Rule = rule
		live, err := placement.New(cluster)
		if err != nil {
			t.Fatal(err)
		}

		if err := setup.RecordRules(c.File, map[string]string{"linux": rule}, live); err != nil {
			t.Fatal(err)
		}
		if c, err = configs.Load(c.File); err != nil {
			t.Fatal(err)
		}
		if m, err := c.Map(); err != nil || m.ID() != live.ID() {
			t.Errorf("after %d losses, the file has %+v, %v; want %+v", i+1, c.Cluster(), err, cluster)
		}
	}
}
