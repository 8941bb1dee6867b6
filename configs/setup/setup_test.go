package setup_test

import (
	"errors"
	"io/fs"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"dht/configs"
	"dht/configs/certs"
	"dht/configs/setup"
	"dht/events"
	"dht/nodes/access"
)

func TestClusterFile(t *testing.T) {
	c, err := configs.Parse("cluster.toml", setup.ClusterFile("home", 2, []setup.Host{
		{Node: "linux", Address: "10.0.0.5"}, {Node: "mac", Address: "mac.local"}, {Node: "six", Address: "fd00::5"},
		{Node: "second", Address: "10.0.0.5"}, {Node: "here", Address: "127.0.0.1"}, {Node: "phone"}, {Node: "tablet"},
		{Node: "too", Address: "localhost"}}))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Map(); err != nil || !c.Secured() || c.Copies != 2 {
		t.Errorf("%v; secured %v, copies %v", err, c.Secured(), c.Copies)
	}
	want := []string{"10.0.0.5:7401", "mac.local:7401", "[fd00::5]:7401", "10.0.0.5:7402", "127.0.0.1:7401",
		"", "", "localhost:7402"}
	for i, n := range c.Nodes {
		if got := n.Reached().TCP; got != want[i] {
			t.Errorf("%s is reached at %q, want %q", n.Name, got, want[i])
		}
		if local := configs.Loopback(n.TCP); local != (n.Leaf || n.Name == "here" || n.Name == "too") {
			t.Errorf("%s listens on %s", n.Name, n.TCP)
		}
	}
}

func TestCreate_HostDirectories(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "home")
	text := setup.ClusterFile("home", 1, []setup.Host{{Node: "linux", Address: "10.0.0.5"}, {Node: "phone"}})
	c, err := setup.Create(dir, text)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := setup.Create(dir, text); !errors.Is(err, events.ErrConfig) {
		t.Errorf("second Create: got %v, want ErrConfig", err)
	}
	bob := access.Account{Name: "bob", Role: access.Reader, Nkey: "UBOB"}
	if err := setup.AddUser(c, bob); err != nil {
		t.Fatal(err)
	}
	for _, want := range []bool{true, false} {
		if changed, err := setup.Distribute(c); err != nil || changed != want {
			t.Fatalf("Distribute: changed = %v, want %v; %v", changed, want, err)
		}
	}
	for _, node := range []string{"linux", "phone"} {
		var found []string
		root := filepath.Join(filepath.Dir(c.File), "hosts", node)
		err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
			if info, _ := d.Info(); info.Mode().Perm()&0o077 != 0 {
				t.Errorf("%s has mode %v, want access for the owner only", path, info.Mode())
			}
			if !d.IsDir() {
				name, _ := filepath.Rel(root, path)
				found = append(found, filepath.ToSlash(name))
			}
			return err
		})
		want := []string{".gitignore", "cluster.id", "cluster.toml", "login",
			"tls/" + node + ".key", "tls/" + node + ".pem", "tls/ca.pem", "users.toml"}
		slices.Sort(want)
		slices.Sort(found)
		if err != nil || !slices.Equal(found, want) {
			t.Errorf("%s has %s, want %s; %v", node, strings.Join(found, " "), strings.Join(want, " "), err)
		}
		onHost, err := configs.Load(filepath.Join(root, "cluster.toml"))
		if err != nil {
			t.Fatal(err)
		}
		if users, err := configs.LoadUsers(onHost.UsersFile()); err != nil || len(users) != 4 {
			t.Errorf("%s has the users %v, %v; want admin, bob and one for each machine", node, users, err)
		}
		if name, _, err := configs.LoadLogin(onHost.LoginFile()); name != "host-"+node {
			t.Errorf("%s logs in as %s, %v; want a login of its own", node, name, err)
		}
		if !setup.HasHosts(c) || setup.HasHosts(onHost) {
			t.Errorf("HasHosts = %v on the original machine and %v on %s, want true and false",
				setup.HasHosts(c), setup.HasHosts(onHost), node)
		}
		if _, err := setup.Certify(onHost); err == nil || !strings.Contains(err.Error(), "ca.key is on the machine") {
			t.Errorf("Certify on %s: got %v, want an error about the missing ca.key", node, err)
		}
	}
	if err := errors.Join(setup.RemoveUser(c, "bob")); err != nil {
		t.Fatal(err)
	}
	if err := setup.RemoveUser(c, "bob"); !errors.Is(err, events.ErrNotFound) {
		t.Errorf("second RemoveUser: got %v, want ErrNotFound", err)
	}
}

func TestReplaceRevoked(t *testing.T) {
	hosts := []setup.Host{{Node: "here", Address: "127.0.0.1"}, {Node: "kept"}, {Node: "revoked"}}
	c, err := setup.Create(filepath.Join(t.TempDir(), "home"), setup.ClusterFile("home", 1, hosts))
	if err != nil {
		t.Fatal(err)
	}
	credentials := func(node string) (key, user, password string) {
		user, password, _ = configs.LoadLogin(filepath.Join(filepath.Dir(c.File), "hosts", node, "login"))
		return certs.IssuedKeys(c.TLSFolder(), node)[0], user, password
	}
	keptKey, _, keptPassword := credentials("kept")
	oldKey, _, oldPassword := credentials("revoked")

	names, err := setup.ReplaceRevoked(c, []string{oldKey})
	_, certifyErr := setup.Certify(c)
	err = errors.Join(err, certifyErr, setup.ChangeLogin(c, "admin", "secret"))
	if _, distributeErr := setup.Distribute(c); err != nil || distributeErr != nil {
		t.Fatal(err, distributeErr)
	}

	if key, _, password := credentials("revoked"); len(names) != 1 || key == oldKey || password == oldPassword {
		t.Errorf("replaced %v, but the revoked node has its key or password", names)
	}
	if key, _, password := credentials("kept"); key != keptKey || password != keptPassword {
		t.Error("another node has lost its key or password")
	}
	if _, user, password := credentials("here"); user != "admin" || password != "secret" {
		t.Errorf("the node on this machine logs in as %s with %s, want the admin's new password", user, password)
	}
}

func TestAddUser_NewPassword(t *testing.T) {
	text := setup.ClusterFile("home", 1, []setup.Host{{Node: "a", Address: "127.0.0.1"}})
	c, err := setup.Create(filepath.Join(t.TempDir(), "home"), text)
	if err != nil {
		t.Fatal(err)
	}
	alice := access.User{Name: "alice", Role: access.Writer, Keys: []string{"alice/"}}
	for _, login := range []access.Account{{User: alice, Nkey: "U1"}, {Name: "alice", Nkey: "U2"},
		{Name: "admin", Nkey: "U3"}, {Name: "bob", Keys: []string{"b/"}, Nkey: "U5"},
		{Name: "bob", Role: access.Writer, Nkey: "U5"}, {Name: "new", Nkey: "U4"}} {
		if err := setup.AddUser(c, login); err != nil {
			t.Fatal(err)
		}
	}
	got, err := configs.LoadUsers(c.UsersFile())
	want := []access.Account{{Name: "admin", Role: access.Admin, Nkey: "U3"}, {User: alice, Nkey: "U2"},
		{Name: "bob", Role: access.Writer, Nkey: "U5"},
		{Name: "new", Role: access.Reader, Nkey: "U4"}}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v; %v", got, want, err)
	}
	for _, name := range []string{"admin", "alice"} {
		if err := setup.ChangeLogin(c, name, name+"-secret"); err != nil {
			t.Fatal(err)
		}
	}
	name, password, err := configs.LoadLogin(filepath.Join(filepath.Dir(c.File), "login"))
	if name != "admin" || password != "admin-secret" || err != nil {
		t.Errorf("the saved login is %s, %s, %v; want admin with the new password", name, password, err)
	}
}
