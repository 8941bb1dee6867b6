package setup

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"dht/configs"
	"dht/events/util/safefile"
	"dht/nodes/access"
)

// The directory below hosts/ that goes to another machine has a writer's login of its own, so that a revocation can
// lock that machine out. Only the directory of a node on this machine gets the admin's login.

// HostLogin returns the name of the login in the directory of node.
func HostLogin(node string) string {
	name := "host-" + node
	return name[:min(len(name), maxNameLength)]
}

// runsHere reports whether n is known to run on this machine: it has a loopback address, or one of this machine.
func runsHere(c *configs.Config, n configs.Node) bool {
	return (!n.Leaf && n.Advertise == "") || c.Machine(n.Name).OwnAddress != ""
}

// newHostLogins gives each of the nodes that runs elsewhere a new password, in the users file and in its directory.
func newHostLogins(c *configs.Config, nodes []configs.Node) error {
	for _, n := range nodes {
		if runsHere(c, n) || c.Users == "" {
			continue
		}

		password, hash, err := access.NewPassword()
		if err != nil {
			return err
		}
		user := access.User{Name: HostLogin(n.Name), Role: access.Writer}
		if err := AddUser(c, access.Account{User: user, Hash: hash}); err != nil {
			return err
		}
		if err := saveHostLogin(c, n.Name, password); err != nil {
			return err
		}
	}
	return nil
}

func saveHostLogin(c *configs.Config, node, password string) error {
	dir := hostFolder(c, node)
	if err := safefile.MkdirIgnored(dir); err != nil {
		return fmt.Errorf("write the directory for %s: %w", node, err)
	}
	return saveLogin(filepath.Join(dir, filepath.Base(c.LoginFile())), HostLogin(node), password)
}

// HostAccount returns the account of the users file that the directory of node logs in with, if it has one.
func HostAccount(c *configs.Config, node string) (_ access.Account, ok bool) {
	if _, err := os.Stat(hostFolder(c, node)); err != nil || isInvited(c, node) {
		return access.Account{}, false
	}

	users, _ := Users(c) // a file that cannot be read has no account
	i := slices.IndexFunc(users, func(a access.Account) bool { return a.Name == HostLogin(node) })
	if i < 0 {
		return access.Account{}, false
	}
	return users[i], true
}
