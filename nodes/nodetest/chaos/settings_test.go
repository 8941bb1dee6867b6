//go:build unix

package chaos_test

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"dht/configs/remembered"
	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/settings"
)

// login returns the result of logging in at node i. It retries until the node has decided.
func (c *cluster) login(i int, user, password string) (err error) {
	k := c.credentials
	k.user, k.password = user, password
	eventually(c.t, startTimeout, func(context.Context) bool {
		var conn net.Conn
		if conn, err = k.dial(c.addr(tcp, i, i)); err == nil {
			_ = conn.Close()
		}
		return err == nil || errors.Is(err, events.ErrRefused) && strings.Contains(err.Error(), "WRONGPASS")
	})
	return err
}

// at runs a command with the files of node i's machine, and returns its output.
func (c *cluster) at(i int, args ...string) (out, notes string) {
	c.t.Helper()
	out, notes, err := c.dht(append([]string{"-c", c.files[i], "--timeout", "10s"}, args...)...)
	if err != nil {
		c.t.Fatalf("dht %s: %v\n%s%s", strings.Join(args, " "), err, out, notes)
	}
	return out, notes
}

// shareAdminLogin gives the admin's login to the machine of each node.
func (c *cluster) shareAdminLogin() {
	login, err := os.ReadFile(filepath.Join(c.files[0], "..", "..", "..", "login"))
	for _, file := range c.files {
		err = errors.Join(err, os.WriteFile(filepath.Join(filepath.Dir(file), "login"), login, 0o600))
	}
	if err != nil {
		c.t.Fatal(err)
	}
}

// TestSettings_Users changes users on machines that have a users file each, and copies no file.
func TestSettings_Users(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	c := newHosts(t, false)
	c.shareAdminLogin()
	usersFile := func(i int) string { return filepath.Join(filepath.Dir(c.files[i]), "users.toml") }
	awaitLogin := func(when, user, password string, admitted bool, at ...int) {
		t.Helper()
		for _, i := range at {
			if !eventually(t, startTimeout, func(context.Context) bool {
				return (c.login(i, user, password) == nil) == admitted
			}) {
				t.Fatalf("%s: %s on %s: want admitted = %v", when, user, name(i), admitted)
			}
		}
	}
	password, _ := c.at(0, "users", "add", "alice", "--role", "writer")
	password = strings.TrimSpace(password)
	awaitLogin("added", "alice", password, true, 0, 1, 2, 3, 4)
	stale, err := os.ReadFile(usersFile(0))
	if err != nil {
		t.Fatal(err)
	}

	c.stop(4, syscall.SIGKILL)
	if _, notes := c.at(1, "users", "remove", "alice"); !strings.Contains(notes, "not confirmed by") {
		t.Errorf("users remove does not name the node that is off: %q", notes)
	}
	if _, notes := c.at(1, "users", "remove", "carol"); !strings.Contains(notes, name(4)+" may have one") {
		t.Errorf("users remove of an unknown name does not mention the node that is off: %q", notes)
	}
	awaitLogin("removed", "alice", password, false, 0, 1, 2, 3)
	if err := os.WriteFile(usersFile(4), stale, 0o600); err != nil {
		t.Fatal(err)
	}
	c.start(4)
	if err := c.login(4, "alice", password); !errors.Is(err, events.ErrRefused) {
		t.Errorf("a removed user's first login on a node with a stale file: got %v, want ErrRefused", err)
	}
	c.awaitReady(4)

	// A hand edit of the stale file: alice's section becomes bob's.
	if err := os.WriteFile(usersFile(2), []byte(strings.ReplaceAll(string(stale), "alice", "bob")), 0o600); err != nil {
		t.Fatal(err)
	}
	awaitLogin("added by hand", "bob", password, true, 0, 1, 2, 3, 4)
	if out, _ := c.at(3, "users", "list"); !strings.Contains(out, "bob") || strings.Contains(out, "alice") {
		t.Errorf("users list: want bob and not alice:\n%s", out)
	}

	password, _ = c.at(0, "users", "add", "admin") // the command's own login
	awaitLogin("reset", "admin", strings.TrimSpace(password), true, 0, 1, 2, 3, 4)
	if out, notes := c.at(0, "status"); strings.Contains(out+notes, "different users") {
		t.Errorf("status reports different users:\n%s%s", out, notes)
	}
}

// TestSettings_Addresses drains a node, gives all but one of the others new addresses, and edits no file.
func TestSettings_Addresses(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	c := newHosts(t, false)
	c.shareAdminLogin()
	c.at(0, "put", "greeting", "hello")
	c.at(0, "drain", name(4), "--yes")
	c.stop(4, syscall.SIGTERM)
	remembers := func(i, other int) bool {
		state, err := remembered.Load(filepath.Join(c.dir, "data", "dht", "chaos", name(i)))
		published := string(state.Entries[settings.NodePrefix+name(other)].Value)
		return err == nil && strings.Contains(published, `"`+c.machines[other].Addr().String()+`"`)
	}
	for i := range 4 {
		if i == 0 { // while it is off
			c.stop(i, syscall.SIGTERM)
			c.move(i)
			c.start(i)
		} else {
			c.move(i)
		}
		for j := range 4 {
			if !eventually(t, 2*startTimeout, func(context.Context) bool { return remembers(j, i) }) {
				t.Fatalf("%s does not remember the new address of %s", name(j), name(i))
			}
		}
	}
	for i := range 4 { // now every address in every file is wrong
		c.stop(i, syscall.SIGTERM)
	}
	c.startAll(0, 4)
	if out, _ := c.at(0, "get", "greeting"); strings.TrimSpace(out) != "hello" {
		t.Errorf("get = %q, want hello", out)
	}
	out, _, _ := c.dht("-c", c.files[0], "doctor", name(0))
	for line := range strings.Lines(out) {
		if f := strings.Fields(line); len(f) > 1 && (f[0] == "cluster" || f[0] == "peers") && f[1] != "ok" {
			t.Errorf("doctor: %s", line)
		}
	}
	if !strings.Contains(out, "4 of 4 nodes are up and remember") {
		t.Errorf("doctor:\n%s", out)
	}
}
