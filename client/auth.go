package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/nodes/access"
	"dht/nodes/tcp/resp"
)

// secured are the NATS options for TLS and authentication.
func (o Options) secured() (opts []nats.Option) {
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

// dial connects to the node that listens on addr, and authenticates where there is a user.
func (d *nodeDialer) dial(ctx context.Context, addr string) (net.Conn, error) {
	var network net.Dialer
	conn, err := network.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	plain := conn
	defer context.AfterFunc(ctx, func() { _ = plain.SetDeadline(time.Unix(1, 0)) })()
	if d.tls != nil {
		encrypted := tls.Client(conn, named(d.tls, addr))
		conn, err = encrypted, encrypted.HandshakeContext(ctx)
	}
	if err == nil && d.user != "" {
		err = authenticate(conn, d.user, d.password)
	}
	if err != nil {
		_ = plain.Close()
		return nil, err
	}
	return conn, conn.SetDeadline(time.Time{})
}

// named is config, for the host of addr unless it names whose certificate is wanted.
func named(config *tls.Config, addr string) *tls.Config {
	if config.ServerName == "" {
		config = config.Clone()
		config.ServerName, _, _ = net.SplitHostPort(addr)
	}
	return config
}

func authenticate(conn net.Conn, user, password string) error {
	reply, err := resp.Once(conn, []byte("AUTH"), []byte(user), []byte(password))
	switch {
	case err != nil || reply.Kind != '-':
		return err
	case bytes.HasPrefix(reply.Text, []byte(events.ErrBusy.RESPWord())):
		return fmt.Errorf("%w: too many clients log in to the node at once", events.ErrBusy)
	}
	return fmt.Errorf("%w: the node does not let %s in", events.ErrRefused, user)
}
