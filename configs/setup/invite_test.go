package setup_test

import (
	"cmp"
	"errors"
	"fmt"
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

// A node that joins again would otherwise start in another directory, without its keys.
func TestRecord_KeepsTheDataDirectory(t *testing.T) {
	hosts := []setup.Host{{Node: "linux", Address: "192.0.2.1"}, {Node: "mac", Address: "192.0.2.2"}}
	text := string(setup.ClusterFile("home", 1, hosts))
	text = strings.Replace(text, "\n[[node]]\n", "\n[[node]]\ndata = 'disk'\n", 1)
	c, err := setup.Create(t.TempDir(), []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	live, err := c.Map()
	if err != nil {
		t.Fatal(err)
	}

	joined := setup.NewNode(hosts[0], c.Nodes[0].Rule, 0)
	if err := setup.Record(c.File, joined, []byte("certificate"), live); err != nil {
		t.Fatal(err)
	}

	if c, err = configs.Load(c.File); err != nil {
		t.Fatal(err)
	}
	if got := c.Nodes[0]; got.Name != "linux" || got.Data != "disk" {
		t.Errorf("the first node is %s with the directory %q, want linux with disk", got.Name, got.Data)
	}
}

// The map lists each node that it has given up, but nobody writes those into a file.
func TestRecordEdits_AfterLostNodes(t *testing.T) {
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

		if err := setup.RecordEdits(c.File, map[string]string{"linux": rule}, 0, live); err != nil {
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

func TestRecordRemoval(t *testing.T) {
	table := func(name, rule string, port int) string {
		const format = "\n[[node]]\nname = %q\n# a note\nrule = %q\n" +
			"bus = \"127.0.0.1:%d\"\nroute = \"127.0.0.1:1%[3]d\"\n"
		return fmt.Sprintf(format, name, rule, port)
	}
	const head = "name = \"home\"\nepoch = 1\ncopies = 3\ntls = \"tls\"\n"
	const note = "\n# the next one\n"
	a := table("a", "md5 % 2 == 0", 1)
	b := table("b", "sha1 % 3 == 0", 2)
	c := table("c", "otherwise", 3)
	updated := strings.NewReplacer("epoch = 1", "epoch = 2\nlost = {\"c\" = 2}", "copies = 3", "copies = 2",
		"sha1 % 3 == 0", "otherwise")

	for name, tt := range map[string]struct {
		applied, edit string // edit is replaced with "otherwise weight 2"
		invited       bool
		want          string // "" for a refusal
	}{
		"last":               {head + a + b + c, "", true, head + a + b},
		"before a comment":   {head + a + c + note + b, "", true, head + a + note + b},
		"a comment ends it":  {head + a + b + c + note, "", true, head + a + b + note},
		"not invited":        {head + a + b + c, "", false, ""},
		"an edit of a rule":  {head + a + b + c, "md5 % 2 == 0", true, ""},
		"an edit of an heir": {head + a + b + c, "sha1 % 3 == 0", true, ""},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			path := filepath.Join(dir, "cluster.toml")
			text := tt.applied
			if tt.edit != "" {
				text = strings.Replace(text, tt.edit, "otherwise weight 2", 1)
			}
			err := errors.Join(os.WriteFile(path, []byte(text), 0o600), os.Mkdir(filepath.Join(dir, "tls"), 0o700))
			if tt.invited {
				err = errors.Join(err, os.WriteFile(filepath.Join(dir, "tls", "c.invited"), nil, 0o600))
			}
			if err != nil {
				t.Fatal(err)
			}

			err = setup.RecordRemoval(path, "c", mapOf(t, tt.applied), mapOf(t, updated.Replace(head+a+b)))
			got, _ := os.ReadFile(path)
			if want := cmp.Or(updated.Replace(tt.want), text); string(got) != want || (err != nil) != (tt.want == "") {
				t.Errorf("got %v and\n%s\nwant\n%s", err, got, want)
			}
		})
	}
}

func mapOf(t *testing.T, text string) *placement.Map {
	t.Helper()
	c, err := configs.Parse("cluster.toml", []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	m, err := c.Map()
	if err != nil {
		t.Fatal(err)
	}
	return m
}
