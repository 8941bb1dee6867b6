package host_test

import (
	"os"
	"slices"
	"testing"
	"time"

	"dht/client"
	"dht/configs"
	"dht/nodes/access"
	"dht/nodes/nodetest/needs"
)

// TestAccess_RightsChange checks that a connected client keeps working when its user's key prefixes are removed or
// changed.
func TestAccess_RightsChange(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	l := newSecured(t)
	c, err := client.Connect(l.optionsOf("alice"))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	use := func(key string) {
		t.Helper()
		needs.Eventually(t, func() error {
			_, err := c.Put(t.Context(), []byte(key), []byte("1"))
			return err
		})
	}
	use("alice/x")
	users, err := configs.LoadUsers(l.config.UsersFile())
	if err != nil {
		t.Fatal(err)
	}
	alice := slices.IndexFunc(users, func(u access.Account) bool { return u.Name == "alice" })
	for i, change := range []struct {
		keys []string
		uses string
	}{{nil, "bob/x"}, {[]string{"alice/", "carol/"}, "carol/x"}} {
		users[alice].Keys = change.keys
		if err := configs.SaveUsers(l.config.UsersFile(), users); err != nil {
			t.Fatal(err)
		}
		later := time.Now().Add(time.Duration(i+1) * time.Minute)
		if err := os.Chtimes(l.config.UsersFile(), later, later); err != nil {
			t.Fatal(err)
		}
		use(change.uses)
	}
}

// On the bus too, a user limited to some prefixes does not learn how many other keys exist.
func TestAccess_CountsOnTheBus(t *testing.T) {
	t.Parallel()
	l := newSecured(t)
	c, err := client.Connect(l.optionsOf("alice"))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Put(t.Context(), []byte("alice/x"), []byte("1")); err != nil {
		t.Fatal(err)
	}
	nodes, err := c.Status(t.Context())
	if err != nil || l.Info().Keys == 0 {
		t.Fatalf("the node holds %d keys: %v", l.Info().Keys, err)
	}
	for _, n := range nodes {
		if n.Info.Keys != 0 || n.Info.Bytes != 0 {
			t.Errorf("alice sees %d keys and %d bytes on %s", n.Info.Keys, n.Info.Bytes, n.Name)
		}
	}
}
