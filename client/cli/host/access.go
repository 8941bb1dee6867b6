package host

import (
	"context"
	"crypto/tls"
	"os"
	"sync"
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

// security is what protects a node from others.
type security struct {
	certs        *certs.Files  // nil: all is sent in plain
	users        *access.Users // nil: everybody may do everything
	usersModTime atomic.Int64  // when the file was written from which users were read, in Unix nanoseconds
}

func (n *Node) openSecurity() (err error) {
	if dir := n.config.TLSFolder(); dir != "" {
		if n.certs, err = certs.Open(dir, n.self.Name); err != nil {
			return err
		}
	}
	if file := n.config.UsersFile(); file != "" {
		n.usersModTime.Store(modTime(file)) // before it is read: it may be replaced meanwhile
		accounts, err := configs.LoadUsers(file)
		if err != nil {
			return err
		}
		n.users = access.NewUsers(accounts)
	}
	return nil
}

// modTime is when a file was written, 0 where there is none.
func modTime(file string) int64 {
	info, err := os.Stat(file)
	if err != nil {
		return 0
	}
	return info.ModTime().UnixNano()
}

// pollUsersEvery is how often a node looks whether the file of users has changed: at the next beat, when it is awake
// anyway.
const pollUsersEvery = 4 * events.BeatEvery

// watchUsers reads the file of users whenever it has changed, until ctx ends; stop waits for that.
func (n *Node) watchUsers(ctx context.Context) (stop func()) {
	if n.users == nil {
		return func() {}
	}
	var watching sync.WaitGroup
	watching.Go(func() {
		for sleep(ctx, pollUsersEvery+n.node.BeatInterval.UntilBeat(n.o.Now().Add(pollUsersEvery))) == nil {
			if at := modTime(n.config.UsersFile()); at != 0 && at != n.usersModTime.Load() {
				n.reloadUsers()
			}
		}
	})
	return watching.Wait
}

// Reload reads the node's certificate and the file of users again, now. What cannot be read stays as it was, and the
// log says why. The cluster file is not read: a node goes by the map that the cluster has agreed on.
func (n *Node) Reload() {
	if n.certs != nil {
		if err := n.certs.Reload(); err != nil {
			n.log.Warn("the certificate stays as it was", "err", err)
		}
	}
	if n.users != nil {
		n.reloadUsers()
	}
	if n.certs == nil && n.users == nil {
		n.log.Info("there is nothing to read anew: this cluster has neither certificates nor users")
	}
}

// reloadUsers reads the file of users, and disconnects users who were removed or changed.
func (n *Node) reloadUsers() {
	n.usersModTime.Store(modTime(n.config.UsersFile()))
	accounts, err := configs.LoadUsers(n.config.UsersFile())
	if err != nil {
		n.log.Warn("the users stay as they were", "err", err)
		return
	}
	changed := n.users.Replace(accounts)
	if n.broker != nil {
		n.broker.Disconnect(func(user string) bool { return changed[user] })
	}
	n.log.Info("read the file of users", "users", len(accounts), "changed or gone", len(changed))
}

// authenticate returns what a client of the node's NATS server may do.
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

// clientOptions are those of a client in this process: it is the node.
func (n *Node) clientOptions() client.Options {
	var o client.Options
	if n.certs != nil {
		o.TLS = n.certs.Client()
	}
	return o
}
