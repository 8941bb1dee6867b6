package host

import (
	"context"
	"crypto/tls"
	"errors"
	"os"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dht/broker"
	"dht/client"
	"dht/client/monitor/web"
	"dht/configs"
	"dht/configs/certs"
	"dht/configs/certs/renewal"
	"dht/events"
	"dht/nodes/access"
)

// security holds a node's certificates and users.
type security struct {
	certs        *certs.Files     // nil: no TLS
	users        *access.Users    // nil: no authentication
	renewer      *renewal.Renewer // nil: no TLS
	usersModTime atomic.Int64     // of the users file when it was last read, in Unix nanoseconds
	importing    sync.Mutex       // orders the imports of the users file
}

func (n *Node) openSecurity() (err error) {
	if dir := n.config.TLSFolder(); dir != "" {
		if err = n.openCertificates(dir); err != nil {
			return err
		}
	}
	if file := n.config.UsersFile(); file != "" {
		n.usersModTime.Store(modTime(file))
		accounts, err := configs.LoadUsers(file)
		if err != nil {
			return err
		}
		if n.settings.Snapshot().Imported == nil { // syncSettings imports changes, once it knows which are stale
			n.settings.ImportUsers(accounts)
		}
		n.users = access.NewUsers(n.settings.Users())
		n.users.Hold() // until syncSettings
	}
	return nil
}

// modTime returns a file's modification time in Unix nanoseconds, or 0 on error.
func modTime(file string) int64 {
	info, err := os.Stat(file)
	if err != nil {
		return 0
	}
	return info.ModTime().UnixNano()
}

// pollUsersEvery is how often the users file is checked for changes. The check is delayed to the next heartbeat, when
// the machine is awake anyway.
const pollUsersEvery = 2 * events.BeatEvery

// untilPoll returns the pause before the next check of the users file or the certificate.
func (n *Node) untilPoll(now time.Time) time.Duration {
	return pollUsersEvery + n.node.BeatInterval.UntilBeat(now.Add(pollUsersEvery))
}

// watchUsers reloads the users file whenever it changes.
func (n *Node) watchUsers(ctx context.Context) {
	if n.users == nil {
		return
	}
	for sleep(ctx, n.untilPoll(n.o.Now())) == nil {
		if at := modTime(n.config.UsersFile()); at != 0 && at != n.usersModTime.Load() {
			n.reloadUsers()
		}
	}
}

// Reload rereads the node's certificate and the users file. If one cannot be read, Reload logs the error and keeps the
// old contents. It does not reread the cluster file, because a node uses the map that the cluster has agreed on.
func (n *Node) Reload() {
	if n.certs != nil {
		if err := n.certs.Reload(); err != nil {
			n.log.Warn("cannot reload the certificate; keeping the current one", "err", err)
		}
	}
	if n.users != nil {
		n.reloadUsers()
	}
	if n.certs == nil && n.users == nil {
		n.log.Info("nothing to reload: this cluster has neither certificates nor users")
	}
}

// reloadUsers imports the users file, and logs the outcome.
func (n *Node) reloadUsers() {
	before := n.settings.Users()
	if !n.importUsers() {
		return
	}
	after := n.settings.Users()
	changed := slices.DeleteFunc(before, func(old access.Account) bool {
		return slices.ContainsFunc(after, func(a access.Account) bool { return reflect.DeepEqual(a, old) })
	})
	n.log.Info("reloaded the users file", "users", len(after), "changed or removed", len(changed))
}

// importUsers puts the changes in the users file into effect, and reports whether it could read the file.
func (n *Node) importUsers() bool {
	n.importing.Lock()
	defer n.importing.Unlock()
	n.usersModTime.Store(modTime(n.config.UsersFile())) // before reading, so that a concurrent change is not missed
	accounts, err := configs.LoadUsers(n.config.UsersFile())
	if err != nil {
		n.log.Warn("cannot reload the users; keeping the current ones", "err", err)
		return false
	}
	for _, name := range n.settings.ImportUsers(accounts) {
		n.log.Warn("ignoring a user in the users file, whose credentials were removed or replaced earlier",
			"user", name, "to set new ones", "dht users add "+name)
	}
	_ = n.settleSettings() // watchSettings reports and retries a failure to save
	return true
}

// applyUsers admits the users in the settings, and disconnects those that were removed or changed.
func (n *Node) applyUsers() {
	if n.users == nil {
		return
	}
	changed := n.users.Replace(n.settings.Users())
	if n.broker != nil && len(changed) > 0 {
		n.broker.Disconnect(func(user string) bool { return changed[user] })
	}
}

// usersDigest returns a digest of the users, or "" if the node requires no login.
func (n *Node) usersDigest() string {
	if n.users == nil {
		return ""
	}
	return n.settings.UsersDigest()
}

// authenticate returns the permissions of a client of the embedded NATS server.
func (n *Node) authenticate(c broker.Credentials) (perms broker.Permissions, err error) {
	var user *access.User
	if c.Nkey != "" {
		user, err = n.users.ByNkey(c.Nkey)
	} else {
		user, err = n.users.Authenticate(context.Background(), c.Address, c.User, c.Password)
	}
	if errors.Is(err, events.ErrBusy) {
		return perms, broker.ErrTryLater
	}
	if err == nil {
		perms.Publish, perms.Subscribe = user.Subjects(events.NewSubjects(n.config.Prefix))
	}
	return perms, err
}

func (n *Node) secureBroker(o *broker.Options) {
	if n.certs != nil {
		dials := &dialTracker{self: n.self.Name, last: map[string]time.Time{}}
		o.TLS, o.Nodes = n.certs.Site(), dials.install(n.certs.Nodes())
	}
	if n.users != nil {
		o.Authenticate = n.authenticate
	}
}

func (n *Node) siteOptions() web.Options {
	return web.Options{TLS: n.siteTLS(), Users: n.users, Hosts: n.config.HTTPHosts, Logger: n.log}
}

func (n *Node) siteTLS() *tls.Config {
	if n.certs == nil {
		return nil
	}
	return n.certs.Site()
}

// clientOptions returns the options for an in-process client, which authenticates as the node.
func (n *Node) clientOptions() client.Options {
	var o client.Options
	if n.certs != nil {
		o.TLS = n.certs.Client()
	}
	return o
}
