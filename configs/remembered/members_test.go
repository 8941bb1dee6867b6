package remembered_test

import (
	"errors"
	"os"
	"strings"
	"testing"

	"dht/configs"
	"dht/configs/remembered"
	"dht/configs/setup"
	"dht/events"
	"dht/nodes/settings"
)

// newCluster runs the equivalent of dht init home a=198.51.100.1.
func newCluster(t *testing.T) *configs.Config {
	t.Helper()
	c, err := setup.Create(t.TempDir(), setup.ClusterFile("home", 1, []setup.Host{{Node: "a", Address: "198.51.100.1"}}))
	if err != nil {
		t.Fatal(err)
	}
	c.Nodes[0].Data = t.TempDir()
	return c
}

func published(version int64, n settings.Node) remembered.Members {
	return remembered.Members{Epoch: 1, Nodes: map[string]remembered.Member{"a": {Node: n, Version: version}}}
}

func TestMembers_Precedence(t *testing.T) {
	c := newCluster(t)
	at := func(host string) settings.Node { return settings.Node{Advertise: host, Bus: host + ":4222"} }
	old := published(100, at("old"))
	seen := old.Observe([]events.Info{{Node: "a", Addresses: events.Addresses{TCP: "seen:7401", Bus: "seen:4222"}}})
	replaced := remembered.Members{Superseded: events.Superseded{Addresses: []string{"a/198.51.100.1:7401"}}}
	for want, m := range map[string]remembered.Members{
		"seen":         old.Combine(replaced).Combine(seen),
		"seen file":    old.Combine(seen),
		"next file":    published(101, at("next")).Combine(seen.ReachedAt("a", "vpn")),
		"vpn old file": old.Combine(old.ReachedAt("a", "vpn")),
		"":             published(200, settings.Node{Leaf: true}).Combine(seen),
	} {
		servers := strings.Join(m.Candidates(c).Servers(), " ")
		if got := strings.NewReplacer("nats://", "", ":4222", "", "198.51.100.1", "file").Replace(servers); got != want {
			t.Errorf("hosts = %q, want %q", got, want)
		}
	}
}

func TestSave_UnwritableConfiguration(t *testing.T) {
	c := newCluster(t)
	if err := os.Mkdir(c.StateFile(remembered.MembersFile), 0o700); err != nil { // makes the write fail even for root
		t.Fatal(err)
	}
	if err := published(1, settings.Node{Advertise: "new"}).Save(c); err != nil {
		t.Fatal(err)
	}
	if got := remembered.Known(c).Nodes["a"].Advertise; got != "new" {
		t.Errorf("a advertises %q, want new", got)
	}
}

// A data directory of v0.3.0 has no identity.
func TestCheckIdentity_OlderDirectory(t *testing.T) {
	c, other, dir := newCluster(t), newCluster(t), t.TempDir()
	users, err := configs.LoadUsers(c.UsersFile())
	if err != nil {
		t.Fatal(err)
	}
	state := remembered.State{Imported: map[string]settings.User{"admin": {Hash: users[0].Hash}}}
	if err := errors.Join(state.Save(dir), remembered.CheckIdentity(c, dir)); err != nil {
		t.Errorf("for its own cluster: got %v, want nil", err)
	}
	if err := remembered.CheckIdentity(other, dir); !errors.Is(err, events.ErrWrongFolder) {
		t.Errorf("for a new cluster: got %v, want ErrWrongFolder", err)
	}
	if err := errors.Join(os.Remove(other.StateFile(configs.IDFile)), remembered.CheckIdentity(other, dir)); err != nil {
		t.Errorf("for a cluster without an identity: got %v, want nil", err)
	}
}
