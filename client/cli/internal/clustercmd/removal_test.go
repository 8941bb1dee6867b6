package clustercmd

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"testing/fstest"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/events"
	"dht/nodes/placement"
)

const paper = "md5 % 2 == 0,sha1 % 3 == 0,otherwise"

// completed returns what a person is offered for the removal r.
func completed(t *testing.T, before *placement.Map, r removal) (full removal, heir string, after *placement.Map) {
	t.Helper()
	named, _ := r.applyTo(before)
	full, heir = r.complete(before, named)
	proposed, _ := full.applyTo(before)
	after, err := placement.New(proposed)
	if err != nil {
		t.Fatal(err)
	}
	return full, heir, after
}

func TestRemoval_Complete(t *testing.T) {
	for _, tt := range []struct {
		copies        events.Copies
		rules, states string
		node          string
		flags, harm   string
	}{
		{1, threeEqual, "up up up", "c", "", ""},
		{3, fourEqual, "up up up up", "c", "", ""},
		{3, threeEqual, "up up down", "c", " --copies 2", ""},
		{3, threeEqual + ",nothing", "up up down down", "c", " --copies 2", ""},
		{3, "otherwise,otherwise,nothing,nothing", "up up up up", "d", "", ""},
		{1, paper, "up up down", "c", " --rule b=otherwise", ""},
		{3, paper, "up up down", "c", " --copies 2 --rule b=otherwise", ""},
		{1, paper + ",nothing", "up up up up", "c", " --rule b=otherwise", ""},
		{1, paper, "up down up", "c", " --rule b=otherwise", "it does not serve"},
		{1, paper, "up missing up", "c", " --rule b=otherwise", "it does not serve"},
		{events.EveryMatch, paper, "up up up", "c", " --rule b=otherwise", "b would then no longer store"},
		{1, paper + `,prefix "p/" only`, "up up up up", "c", " --rule b=otherwise", "b would then no longer store"},
		{1, "otherwise,nothing", "up up", "a", " --rule b=otherwise", "its rule is `nothing`"},
	} {
		before := withRules(t, tt.copies, tt.rules)
		full, heir, after := completed(t, before, removal{node: tt.node})

		if got := new(changeOptions).drainCommand(full); got != "dht drain "+tt.node+tt.flags {
			t.Errorf("%+v: got %q", tt, got)
		}
		got := heirHarm(inStates(before, tt.states), before, after, heir)
		if (got == "") != (tt.harm == "") || !strings.HasPrefix(got, tt.harm) {
			t.Errorf("%+v: got the harm %q", tt, got)
		}
	}
}

func TestRemoval_CompleteKeepsWhatIsNamed(t *testing.T) {
	before := withRules(t, 3, paper)
	r := removal{node: "c", copies: 1, rules: ruleChanges{"a": "md5 % 4 == 0"}}
	named, _ := r.applyTo(before)
	if full, heir := r.complete(before, named); !reflect.DeepEqual(full, r) || heir != "" {
		t.Errorf("got %+v and the heir %q, want %+v", full, heir, r)
	}
}

func TestDrainCommand_KeepsTheFlags(t *testing.T) {
	const want = "dht drain c --copies 2 --rule 'b=md5 % 1 == 0' --if-epoch 4 --now --lose-keys " +
		"--keep-access --dry-run --yes"
	o := changeOptions{ifEpoch: 4, noWait: true, loseKeys: true, keepAccess: true, dryRun: true, yes: true}
	r := removal{node: "c", copies: 2, rules: ruleChanges{"b": "md5 % 1 == 0"}}
	if got := o.drainCommand(r); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestHidingNode_Drain(t *testing.T) {
	const phone = `prefix "p/" only,`
	for _, tt := range []struct {
		copies, newCopies events.Copies
		rules, states     string
		refused           bool
	}{
		{3, 2, threeEqual, "up up up", false},
		{3, 2, threeEqual, "up up down", false},
		{3, 2, threeEqual, "full up up", false},
		{3, 2, threeEqual, "down up up", true},
		{3, 2, threeEqual, "missing up up", true},
		{3, 2, threeEqual, "read-only up up", true},
		{3, 2, threeEqual + ",nothing", "up up down down", false},
		{2, 1, threeEqual, "down up up", false},
		{2, 2, threeEqual, "down up up", true},
		{2, 1, phone + "otherwise,otherwise", "down up up", false},
		{2, 1, phone + "otherwise,otherwise", "read-only up up", true},
		{3, 2, phone + threeEqual, "down up up up", true},

		{1, 1, threeEqual, "down up up", true},
		{1, 1, threeEqual, "missing up up", true},
		{1, 1, threeEqual, "damaged up up", true},
		{1, 1, threeEqual, "full up up", false},
		{1, 1, threeEqual, "up up damaged", false},
		{1, 1, phone + "otherwise,otherwise", "down up up", false},
		{3, 3, fourEqual, "down up up up", false},
		{3, 3, fourEqual + "," + threeEqual, "down down up up up up up", true},

		// A lost machine stays removable, although its keys go to another one that is down.
		{1, 1, fourEqual + ",otherwise", "down up down up up", false},
		{2, 2, fourEqual + ",otherwise", "down up down up up", false},
		{3, 3, fourEqual + "," + threeEqual, "down down down up up up up", false},
	} {
		before := withRules(t, tt.copies, tt.rules)
		_, _, after := completed(t, before, removal{node: "c", copies: tt.newCopies})
		if got := hidingNode(inStates(before, tt.states), before, after); (got != "") != tt.refused {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}

// Some keys need a already. With the new rule, all do.
func TestHidingNode_KeysMoveToANodeThatIsDown(t *testing.T) {
	before := withRules(t, 2, threeEqual)
	_, _, after := completed(t, before, removal{node: "c", edits: edits{1, ruleChanges{"b": "nothing"}}})
	if hidingNode(inStates(before, "down up up"), before, after) != "a" {
		t.Error("got no refusal")
	}
}

// A node whose rule has become "nothing" while it was down still has its keys.
func TestAddGivenUp(t *testing.T) {
	for earlier, want := range map[string]int{threeEqual: 1, "otherwise,otherwise weight 2,nothing": 0} {
		c := withRules(t, 1, "otherwise,otherwise,nothing").Cluster()
		c.Epoch = 2
		before, _ := placement.New(c)
		nodes := inStates(before, "up up down")
		nodes[0].Info.Earlier = []events.Cluster{withRules(t, 1, earlier).Cluster()}

		c.Epoch = 3
		c.Nodes = c.Nodes[:2]
		c.Lost = map[string]uint64{"c": 3}
		after, _ := placement.New(c)

		change := placement.Compare(before, after)
		addGivenUp(&change, nodes, before, after)
		if len(change.Stranded) != want {
			t.Errorf("after %s: got %v, want %d stranded", earlier, change.Stranded, want)
		}
	}
}

// A script whose drain would need the sleeping phone is told of the copies that do without it.
func TestCompleteDrain_PhoneIsAsleep(t *testing.T) {
	before := withRules(t, 3, threeEqual+",nothing")
	drainIn := func(nodes []client.NodeStatus) drain {
		return drain{&change{a: new(app.App), o: changeOptions{yes: true}, nodes: nodes}, removal{node: "c"}}
	}

	if _, err := drainIn(inStates(before, "up up down up")).wanted(before); err != nil {
		t.Errorf("while the phone is up: %v", err)
	}
	_, err := drainIn(inStates(before, "up up down down")).wanted(before)
	if !errors.Is(err, events.ErrRefused) || !strings.HasSuffix(err.Error(), " drain c --copies 2 --yes") {
		t.Errorf("got %v", err)
	}
}

// The keys of a prefix say nothing about the number of the others.
func TestKeysAtStake_BesideAPrefix(t *testing.T) {
	nodes := []client.NodeStatus{
		{Name: "a", Up: true, Prefix: true, Info: events.Info{Keys: 1000}},
		{Name: "b", Up: true, Expected: 0.5, Info: events.Info{Keys: 10}},
		{Name: "c", Expected: 0.5},
	}
	if got := keysAtStake(nodes, []string{"c"}); got != "about 10 keys" {
		t.Errorf("got %q", got)
	}
}

// Only a machine without the CA key may have to replace that before it can invite another.
func TestCheckMajority_LostCAKey(t *testing.T) {
	m := withRules(t, 2, "otherwise,otherwise")
	nodes := inStates(m, "up down")
	dir := t.TempDir()
	file := filepath.Join(dir, "cluster.toml")
	text := "name = 'home'\nepoch = 1\ntls = 'tls'\n[[node]]\nname = 'a'\nrule = 'otherwise'\nbus = '127.0.0.1:4222'\n"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	a := new(app.App)
	a.SetConfig(file)

	if err := checkMajority(a, nodes, m, "b"); !strings.Contains(app.UserMessage(err), "run dht recover") {
		t.Errorf("without the CA key: got %v, want the advice to recover", err)
	}

	if err := os.CopyFS(dir, fstest.MapFS{"tls/ca.key": {}, "tls/ca.pem": {}}); err != nil {
		t.Fatal(err)
	}
	if err := checkMajority(a, nodes, m, "b"); err == nil || strings.Contains(app.UserMessage(err), "dht recover") {
		t.Errorf("with the CA key: got %v, want an error without the advice to recover", err)
	}
}

// A repeated drain succeeds only if the node that has left may be wiped.
func TestCheckKeysHaveMoved(t *testing.T) {
	const left = 3
	for _, tt := range []struct {
		name              string
		copies            events.Copies
		lost, copiesSince uint64 // epochs
		loseKeys, unknown bool
		refused           bool
	}{
		{name: "it has handed over", copies: 1},
		{name: "no node knows that", copies: 1, unknown: true, refused: true},
		{name: "it was given up", copies: 1, lost: left, refused: true},
		{name: "it was given up on purpose", copies: 1, lost: left, loseKeys: true},
		{name: "it was given up in an earlier membership", copies: 1, lost: left - 1},
		{name: "others had copies", copies: 2, lost: left, copiesSince: left},
		{name: "the copies came later", copies: 2, lost: left, copiesSince: left + 1, refused: true},
	} {
		c := withRules(t, tt.copies, "otherwise,otherwise").Cluster()
		c.Epoch = left + 1
		c.Changes = []events.MapChange{{Epoch: left, Kind: events.NodeLeft, Node: "c"}}
		if tt.copiesSince > 0 {
			c.Changes = append(c.Changes, events.MapChange{Epoch: tt.copiesSince, Kind: events.ChangedCopies})
		}
		if tt.lost > 0 {
			c.Lost = map[string]uint64{"c": tt.lost}
		}
		m, err := placement.New(c)
		if err != nil {
			t.Fatal(err)
		}

		nodes := inStates(m, "up up")
		if !tt.unknown {
			nodes[0].Info.Map = m.ID()
			nodes[0].Info.Earlier = []events.Cluster{}
		}
		d := drain{&change{o: changeOptions{loseKeys: tt.loseKeys}, nodes: nodes, before: m}, removal{node: "c"}}
		if err := d.checkKeysHaveMoved(); errors.Is(err, events.ErrRefused) != tt.refused {
			t.Errorf("%s: got %v", tt.name, err)
		}
	}
}
