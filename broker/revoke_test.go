package broker_test

import (
	"bufio"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"dht/broker"
	"dht/configs/certs"
	"dht/nodes/nodetest/needs"
)

const routeGreeting = `CONNECT {"name":"late","cluster":"c"}` + "\r\n" +
	`INFO {"server_id":"late","server_name":"late","cluster":"c"}` + "\r\n"

// A peer is disconnected if it finished its TLS handshake before the call, but sends its CONNECT only afterwards.
func TestDisconnectServers_StillConnecting(t *testing.T) {
	for kind, greeting := range map[string]string{
		"route": routeGreeting,
		"leaf":  `CONNECT {"name":"late"}` + "\r\n",
	} {
		t.Run(kind, func(t *testing.T) {
			files := certificates(t)
			addrs := map[string]string{"route": needs.Addr(t), "leaf": needs.Addr(t)}
			b := open(t, broker.Options{Name: "a", Cluster: "c", Route: addrs["route"], Hub: addrs["leaf"],
				Nodes: files.Nodes()})
			late, err := dialTLS(t, addrs[kind], files.Nodes(), kind == "leaf")
			if err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(b.TolerateUnansweredPings(), b.DisconnectServers(nil)); err != nil {
				t.Fatal(err)
			}
			if _, err := io.WriteString(late, greeting); err != nil {
				t.Fatal(err)
			}
			if _, err := io.Copy(io.Discard, late); errors.Is(err, os.ErrDeadlineExceeded) {
				t.Fatal("the connection is still open, want it closed")
			}

			// For newer connections, only the TLS configuration decides. The sweep pins the keys for a moment, and
			// rejects a peer that dials just then. So redial, as a server does.
			needs.Eventually(t, func() error {
				conn, err := dialTLS(t, addrs[kind], files.Nodes(), kind == "leaf")
				if err != nil {
					return err
				}
				return join(t, b, conn, greeting)
			})
		})
	}
}

// join sends the greeting, and waits until a server has joined b. It returns an error if b closes conn instead.
func join(t *testing.T, b *broker.Broker, conn net.Conn, greeting string) error {
	t.Helper()
	if _, err := io.WriteString(conn, greeting); err != nil {
		return err
	}

	var err error
	needs.Until(t, "the server has neither accepted nor closed the connection", func() bool {
		_ = conn.SetReadDeadline(time.Now().Add(10 * time.Millisecond))
		if _, err = io.Copy(io.Discard, conn); !errors.Is(err, os.ErrDeadlineExceeded) {
			err = errors.Join(errors.New("the server has closed a new connection"), err)
			return true
		}
		err = nil
		return len(b.Joined()) > 0
	})
	return err
}

// dialTLS connects to a route or hub port. A hub sends its INFO line before the TLS handshake.
func dialTLS(t *testing.T, addr string, config *tls.Config, hub bool) (net.Conn, error) {
	plain, err := net.Dial("tcp", addr)
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() { plain.Close() })

	_ = plain.SetDeadline(time.Now().Add(needs.Patience))
	if hub {
		_, err = bufio.NewReader(plain).ReadString('\n')
	}
	conn := tls.Client(plain, config)
	return conn, errors.Join(err, conn.Handshake())
}

// A route that one revocation has spared is checked again by the next.
func TestDisconnectServers_SecondRevocation(t *testing.T) {
	files, addr := certificates(t), needs.Addr(t)
	b := open(t, broker.Options{Name: "a", Cluster: "c", Route: addr, Nodes: files.Nodes()})
	route, err := dialTLS(t, addr, files.Nodes(), false)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(b.TolerateUnansweredPings(), join(t, b, route, routeGreeting)); err != nil {
		t.Fatal(err)
	}

	if err := b.DisconnectServers([]string{certs.KeyID(files.Certificate())}); err != nil || len(b.Joined()) == 0 {
		t.Fatalf("a route whose key is kept was closed: %v", err)
	}
	if err := b.DisconnectServers(nil); err != nil {
		t.Fatal(err)
	}
	_ = route.SetReadDeadline(time.Now().Add(needs.Patience))
	if _, err := io.Copy(io.Discard, route); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the route is still open after its key was revoked")
	}
}
