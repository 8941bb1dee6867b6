package host

import (
	"context"
	"crypto/tls"
	"os"
	"sync/atomic"
	"time"

	"dht/broker"
	"dht/client"
	"dht/client/monitor/web"
	"dht/configs"
	"dht/configs/certs"
	"dht/events"
	"dht/nodes/access"
)

// security holds a node's certificates and users.
type security struct {
	certs        *certs.Files  // nil: no TLS
	users        *access.Users // nil: no authentication
	usersModTime atomic.Int64  // of the users file when it was last read, in Unix nanoseconds
}

func (n *Node) openSecurity() (err error) {
	if dir := n.config.TLSFolder(); dir != "" {
		if n.certs, err = certs.Open(dir, n.self.Name); err != nil {
			return err
		}
	}
	if file := n.config.UsersFile(); file != "" {
		n.usersModTime.Store(modTime(file)) // before reading, so that a concurrent change is not missed
		accounts, err := configs.LoadUsers(file)
		if err != nil {
			return err
		}
		n.users = access.NewUsers(accounts)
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
const pollUsersEvery = 4 * events.BeatEvery

// watchUsers reloads the users file whenever it changes.
func (n *Node) watchUsers(ctx context.Context) {
	if n.users == nil {
		return
	}
	for sleep(ctx, pollUsersEvery+n.node.BeatInterval.UntilBeat(n.o.Now().Add(pollUsersEvery))) == nil {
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

// reloadUsers reads the users file, and disconnects users that were removed or changed.
func (n *Node) reloadUsers() {
	n.usersModTime.Store(modTime(n.config.UsersFile()))
	accounts, err := configs.LoadUsers(n.config.UsersFile())
	if err != nil {
		n.log.Warn("cannot reload the users; keeping the current ones", "err", err)
		return
	}
	changed := n.users.Replace(accounts)
	if n.broker != nil {
		n.broker.Disconnect(func(user string) bool { return changed[user] })
	}
	n.log.Info("reloaded the users file", "users", len(accounts), "changed or removed", len(changed))
}

// authenticate returns the permissions of a client of the embedded NATS server.
func (n *Node) authenticate(c broker.Credentials) (perms broker.Permissions, err error) {
	var user *access.User
	if c.Nkey != "" {
		user, err = n.users.ByNkey(c.Nkey)
	} else {
		user, err = n.users.Authenticate(context.Background(), c.Address, c.User, c.Password)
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
