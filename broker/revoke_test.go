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
	"dht/nodes/nodetest/needs"
)

// A peer is disconnected if it finished its TLS handshake before the call, but sends its CONNECT only afterwards.
func TestDisconnectServers_StillConnecting(t *testing.T) {
	for kind, greeting := range map[string]string{
		"route": `CONNECT {"name":"late","cluster":"c"}` + "\r\n" +
			`INFO {"server_id":"late","server_name":"late","cluster":"c"}` + "\r\n",
		"leaf": `CONNECT {"name":"late"}` + "\r\n",
	} {
		t.Run(kind, func(t *testing.T) {
			files := certificates(t)
			addrs := map[string]string{"route": needs.Addr(t), "leaf": needs.Addr(t)}
			b := open(t, broker.Options{Name: "a", Cluster: "c", Route: addrs["route"], Hub: addrs["leaf"],
				Nodes: files.Nodes()})
			late := dialTLS(t, addrs[kind], files.Nodes(), kind == "leaf")
			if err := errors.Join(b.TolerateUnansweredPings(), b.DisconnectServers(nil)); err != nil {
				t.Fatal(err)
			}
			if _, err := io.WriteString(late, greeting); err != nil {
				t.Fatal(err)
			}
			if _, err := io.Copy(io.Discard, late); errors.Is(err, os.ErrDeadlineExceeded) {
				t.Fatal("the connection is still open, want it closed")
			}

			// For newer connections, only the TLS configuration decides.
			if _, err := io.WriteString(dialTLS(t, addrs[kind], files.Nodes(), kind == "leaf"), greeting); err != nil {
				t.Fatal(err)
			}
			awaitJoined(t, b)
		})
	}
}

// dialTLS connects to a route or hub port. A hub sends its INFO line before the TLS handshake.
func dialTLS(t *testing.T, addr string, config *tls.Config, hub bool) net.Conn {
	t.Helper()
	plain, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { plain.Close() })
	_ = plain.SetDeadline(time.Now().Add(25 * time.Second))
	if hub {
		_, err = bufio.NewReader(plain).ReadString('\n')
	}
	conn := tls.Client(plain, config)
	if err := errors.Join(err, conn.Handshake()); err != nil {
		t.Fatal(err)
	}
	return conn
}
