package client

import (
	"math"
	"net"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
)

// Pings has a connection ping its server so often, and takes it for lost when for so many times as long nothing has
// moved on it. nats.go itself waits for answers to pings, which come behind all that is on its way over a slow link.
func Pings(every time.Duration, silent int) nats.Option {
	return func(o *nats.Options) error {
		o.PingInterval, o.MaxPingsOut = every, math.MaxInt
		o.CustomDialer = &dialer{options: o, silent: silent}
		return nil
	}
}

// dialer opens connections that notice when they are lost.
type dialer struct {
	options *nats.Options // as they are when all are set
	silent  int           // looks at which nothing has moved
}

var _ nats.CustomDialer = (*dialer)(nil)

// Dial implements [nats.CustomDialer].
func (d *dialer) Dial(network, address string) (net.Conn, error) {
	conn, err := net.DialTimeout(network, address, d.options.Timeout)
	if err != nil {
		return nil, err
	}
	w := &watchedConn{Conn: conn}
	w.look(d.options.PingInterval, d.silent, d.silent)
	return w, nil
}

// watchedConn knows whether anything moves on it.
type watchedConn struct {
	net.Conn
	moved  atomic.Bool // since the last look
	closed atomic.Bool
}

// look looks again and again until the connection is closed. When nothing has moved at so many looks in a row, whoever
// reads hears of a timeout. Looks are counted, not time: on a machine that slept nothing can have moved.
func (c *watchedConn) look(every time.Duration, silent, left int) {
	time.AfterFunc(every, func() {
		switch {
		case c.closed.Load():
			return
		case c.moved.Swap(false):
			left = silent
		case left > 0:
			left--
		}
		if left == 0 {
			_ = c.SetReadDeadline(time.Unix(1, 0))
		}
		c.look(every, silent, left)
	})
}

func (c *watchedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.moved.Store(true)
	}
	return n, err
}

// waited is how long a write takes at least that has waited for the server to take something.
const waited = 10 * time.Millisecond

// Write counts as a move where it had to wait for one: what fits into a buffer proves nothing.
func (c *watchedConn) Write(b []byte) (written int, err error) {
	const atOnce = 64 << 10
	for begun := time.Now(); written < len(b) && err == nil; begun = time.Now() {
		var n int
		n, err = c.Conn.Write(b[written:min(len(b), written+atOnce)])
		if written += n; time.Since(begun) > waited {
			c.moved.Store(true)
		}
	}
	return written, err
}

func (c *watchedConn) Close() error {
	c.closed.Store(true)
	return c.Conn.Close()
}
