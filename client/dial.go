package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"time"

	"dht/events"
	"dht/nodes/tcp/mux"
)

// nodeDialer says how nodes are reached over TCP.
type nodeDialer struct {
	tls      *tls.Config // nil: in plain
	user     string      // empty: nobody asks who it is
	password string
	// far says that the NATS server is on another machine. An address of this machine is then not that of the node
	// which tells it: whoever listens there must not get the password.
	far bool
}

var errNoAddress = errors.New("the node tells no address that this machine can reach")

// dialNode connects to the node that listens on addr, and says hello.
func (d *nodeDialer) dialNode(ctx context.Context, addr string, hello mux.Hello) (net.Conn, error) {
	if host, _, err := net.SplitHostPort(addr); err != nil || d.far && isLoopback(host) {
		return nil, errNoAddress
	}
	conn, err := d.dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })()
	answer, err := hello.Greet(conn)
	if err == nil && !answer.Numbered {
		err = fmt.Errorf("%w: the node does not number requests", events.ErrBadRequest)
	}
	if err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, conn.SetDeadline(time.Time{})
}

func isLoopback(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}
