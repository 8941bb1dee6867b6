package transport

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"

	"github.com/nats-io/nats.go"

	"dht/events"
)

// nats.go insists on TLS once it has a TLS configuration. This file withholds a configuration until the greeting of a
// server shows that TLS is required.

// TLSIfRequired returns an option for [DialNATS] that supplies a TLS configuration without switching TLS on. It must
// follow [Pings]. A connection that retries its first connect reads no greeting beforehand, and needs [RequiredTLS].
func TLSIfRequired(config *tls.Config) nats.Option {
	return func(o *nats.Options) error {
		d, ours := o.CustomDialer.(*idleDialer)
		switch {
		case usesScheme(o.Servers, "tls"), usesScheme(o.Servers, "wss"):
			o.TLSConfig = config
		case ours && !usesScheme(o.Servers, "ws"): // over WebSocket, only the scheme selects TLS
			d.withheldTLS = config
		}
		return nil
	}
}

func usesScheme(servers []string, scheme string) bool {
	return slices.ContainsFunc(servers, func(server string) bool {
		u, err := url.Parse(server)
		return err == nil && u.Scheme == scheme
	})
}

// RequiredTLS returns the configuration of a [TLSIfRequired] among options, if the first of servers to respond requires
// TLS. Otherwise it returns nil. It dials only if there is such a configuration, and returns [events.ErrUnreachable] if
// no server responds.
func RequiredTLS(ctx context.Context, servers []string, options []nats.Option) (*tls.Config, error) {
	o, err := applyOptions(strings.Split(strings.Join(servers, ","), ","), options)
	if err != nil {
		return nil, err
	}
	d, ours := o.CustomDialer.(*idleDialer)
	if !ours || d.withheldTLS == nil {
		return nil, nil
	}

	first, err := d.race(ctx, o.Servers, o.Timeout)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", events.ErrUnreachable, err)
	}
	defer first.conn.Close()

	if !requiresTLS(first.greeting) {
		return nil, nil
	}
	return d.withheldTLS, nil
}

// maxGreeting limits what is read from a port that may not be a NATS server's. A greeting lists the other servers.
const maxGreeting = 64 << 10

// readGreeting returns the beginning of what a server sends: its first line if that decides about TLS, or else one
// byte.
func (d *idleDialer) readGreeting(conn io.Reader) ([]byte, error) {
	var read bytes.Buffer
	if d.withheldTLS == nil {
		_, err := io.CopyN(&read, conn, 1)
		return read.Bytes(), err
	}

	// The reader may take more than the line, and nats.go needs that too.
	_, err := bufio.NewReaderSize(io.TeeReader(conn, &read), maxGreeting).ReadSlice('\n')
	return read.Bytes(), err
}

// requiresTLS reports whether greeting is that of a NATS server that requires TLS.
func requiresTLS(greeting []byte) bool {
	var info nats.ServerInfo
	err := json.NewDecoder(bytes.NewReader(bytes.TrimPrefix(greeting, []byte("INFO")))).Decode(&info)
	return err == nil && info.TLSRequired
}
