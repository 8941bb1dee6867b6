package client

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/nodes/access"
)

// Dial reaches a NATS server as a client should, or returns
// [events.ErrUnreachable].
func Dial(o Options) (*nats.Conn, error) {
	servers := strings.Join(o.Servers, ",")
	if servers == "" {
		servers = nats.DefaultURL
	}
	for _, server := range strings.Split(servers, ",") {
		if err := CheckServer(server); err != nil {
			return nil, err
		}
	}
	options := append([]nats.Option{
		nats.Name("dht client"),
		// A put that timed out must not be delivered when the connection is back.
		nats.ReconnectBufSize(-1),
		nats.MaxReconnects(-1),
		nats.ReconnectWait(250 * time.Millisecond),
		Pings(5*time.Second, 2),
		nats.Timeout(time.Second),
		// whoever was let in once may be let in again
		nats.IgnoreAuthErrorAbort(),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}), // otherwise it prints
	}, o.natsOptions()...)
	conn, err := nats.Connect(servers, options...)
	if err != nil && !isAuthError(err) {
		err = cmp.Or(findAuthError(strings.Split(servers, ","), options), err)
	}
	return conn, dialError(servers, err)
}

// natsOptions are the NATS options for TLS and authentication.
func (o Options) natsOptions() (opts []nats.Option) {
	if o.TLS != nil {
		opts = append(opts, nats.Secure(o.TLS))
	}
	if o.User != "" {
		opts = append(opts, nats.UserInfo(o.User, o.Password))
	}
	return append(append(opts, o.NATS...), privateInbox)
}

// privateInbox has answers sent to subjects that no other user hears.
func privateInbox(o *nats.Options) error {
	if user := o.User; o.InboxPrefix == "" && user != "" && !strings.ContainsAny(user, ".*> \t") {
		o.InboxPrefix = access.Inbox(user)
	}
	return nil
}

// Addresses are the URLs in servers, which commas divide, without users,
// passwords and tokens, however they are written: fit for logs and errors.
func Addresses(servers string) string {
	var list []string
	secret := false // what comes before belongs to the password of what comes after
	pieces := strings.Split(servers, ",")
	for i := len(pieces) - 1; i >= 0; i-- {
		scheme, rest, whole := strings.Cut(pieces[i], "://")
		at := strings.LastIndex(rest, "@")
		switch {
		case !whole && secret:
			continue
		case !whole: // no scheme: all before the last @ is a secret
			at = strings.LastIndex(pieces[i], "@")
			list = append(list, pieces[i][at+1:])
			secret = at >= 0 && i > 0
		case secret:
			list[len(list)-1] = scheme + "://" + list[len(list)-1]
			secret = false
		default:
			list = append(list, scheme+"://"+rest[at+1:])
		}
	}
	slices.Reverse(list)
	return strings.Join(list, ",")
}

// CheckServer returns [events.ErrUsage] unless address is one of a NATS server.
// The error shows no password.
func CheckServer(address string) error {
	text := strings.TrimSpace(address)
	if !strings.Contains(text, "://") {
		text = "nats://" + text
	}
	// A / or # in a password ends the host where it should not.
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" || u.User == nil && strings.Contains(text, "@") {
		return fmt.Errorf("%w: the address of a NATS server, %s, cannot be read: write nats://HOST:PORT; NATS_USER and NATS_PASSWORD say who you are", events.ErrUsage, Addresses(address))
	}
	return nil
}

// dialError says why no server of servers could be reached; nil without err.
func dialError(servers string, err error) error {
	switch {
	case err == nil:
		return nil
	case isAuthError(err):
		return fmt.Errorf("%w: the NATS server (%s) does not let you in: NATS_USER, NATS_PASSWORD and NATS_CREDS "+
			"say who you are, else the file login beside the cluster file", events.ErrRefused, Addresses(servers))
	}
	return fmt.Errorf("%w from any NATS server (%s): %w", events.ErrUnreachable, Addresses(servers), withoutURL(err))
}

// isAuthError reports whether err is that a server does not know the user.
func isAuthError(err error) bool {
	return errors.Is(err, nats.ErrAuthorization) || errors.Is(err, nats.ErrAuthExpired) ||
		errors.Is(err, nats.ErrAuthRevoked)
}

// findAuthError is what one of servers says that does not know the user, else nil. Of several servers the library returns the
// last one's error, in a random order: a wrong password would look like a server that is down.
func findAuthError(servers []string, options []nats.Option) error {
	if len(servers) == 1 {
		return nil
	}
	said := make([]error, len(servers))
	var asked sync.WaitGroup
	for i, server := range servers {
		asked.Go(func() {
			conn, err := nats.Connect(server, options...)
			if err == nil {
				conn.Close()
			}
			said[i] = err
		})
	}
	asked.Wait()
	if i := slices.IndexFunc(said, isAuthError); i >= 0 {
		return said[i]
	}
	return nil
}

// withoutURL is err without the text that could not be read: a password may be
// part of it.
func withoutURL(err error) error {
	var parse *url.Error
	if errors.As(err, &parse) && parse.Op == "parse" {
		return errors.New("an address cannot be read")
	}
	return err
}

// Pings has a connection ping its server so often, and takes it for lost when for so many times as long nothing has
// moved on it. nats.go itself waits for answers to pings, which come behind all that is on its way over a slow link.
func Pings(every time.Duration, silent int) nats.Option {
	return func(o *nats.Options) error {
		o.PingInterval, o.MaxPingsOut = every, math.MaxInt
		o.CustomDialer = &idleDialer{options: o, maxIdle: silent}
		return nil
	}
}

// idleDialer opens connections that notice when they are lost.
type idleDialer struct {
	options *nats.Options // as they are when all are set
	maxIdle int           // looks at which nothing has moved
}

var _ nats.CustomDialer = (*idleDialer)(nil)

// Dial implements [nats.CustomDialer].
func (d *idleDialer) Dial(network, address string) (net.Conn, error) {
	conn, err := net.DialTimeout(network, address, d.options.Timeout)
	if err != nil {
		return nil, err
	}
	w := &idleConn{Conn: conn}
	w.checkIdle(d.options.PingInterval, d.maxIdle, d.maxIdle)
	return w, nil
}

// idleConn knows whether anything moves on it.
type idleConn struct {
	net.Conn
	active atomic.Bool // since the last look
	closed atomic.Bool
}

// checkIdle looks again and again until the connection is closed. When nothing has moved at so many looks in a row, whoever
// reads hears of a timeout. Looks are counted, not time: on a machine that slept nothing can have moved.
func (c *idleConn) checkIdle(every time.Duration, silent, left int) {
	time.AfterFunc(every, func() {
		switch {
		case c.closed.Load():
			return
		case c.active.Swap(false):
			left = silent
		case left > 0:
			left--
		}
		if left == 0 {
			_ = c.SetReadDeadline(time.Unix(1, 0))
		}
		c.checkIdle(every, silent, left)
	})
}

func (c *idleConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.active.Store(true)
	}
	return n, err
}

// blockedWrite is how long a write takes at least that has waited for the server to take something.
const blockedWrite = 10 * time.Millisecond

// Write counts as a move where it had to wait for one: what fits into a buffer proves nothing.
func (c *idleConn) Write(b []byte) (written int, err error) {
	const atOnce = 64 << 10
	for begun := time.Now(); written < len(b) && err == nil; begun = time.Now() {
		var n int
		n, err = c.Conn.Write(b[written:min(len(b), written+atOnce)])
		if written += n; time.Since(begun) > blockedWrite {
			c.active.Store(true)
		}
	}
	return written, err
}

func (c *idleConn) Close() error {
	c.closed.Store(true)
	return c.Conn.Close()
}
