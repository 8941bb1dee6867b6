package transport

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
)

// greeter returns the address of a server that sends greeting to one client.
func greeter(t *testing.T, greeting string) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	var served sync.WaitGroup
	served.Go(func() {
		if conn, err := listener.Accept(); err == nil {
			_, _ = io.WriteString(conn, greeting)
			_ = conn.Close()
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		served.Wait()
	})
	return listener.Addr().String()
}

func TestRequiredTLS(t *testing.T) {
	config := &tls.Config{}
	options := []nats.Option{Pings(time.Second, 2), nats.Timeout(time.Minute), TLSIfRequired(config)}
	for name, test := range map[string]struct {
		greeting string
		want     *tls.Config
		wantErr  error
	}{
		"required":       {greeting: "INFO {\"tls_required\":true} \r\nPING\r\n", want: config},
		"only available": {greeting: "INFO {\"tls_available\":true}\r\n"},
		"plain":          {greeting: "INFO {}\r\n"},
		"not NATS":       {greeting: "SSH-2.0\r\n"},
		"cut off":        {greeting: "INFO {\"tls_req", wantErr: events.ErrUnreachable},
		"too long":       {greeting: strings.Repeat(" ", maxGreeting) + "\r\n", wantErr: events.ErrUnreachable},
	} {
		got, err := RequiredTLS(t.Context(), []string{greeter(t, test.greeting)}, options)
		if got != test.want || !errors.Is(err, test.wantErr) {
			t.Errorf("%s: got %p, %v; want %p, %v", name, got, err, test.want, test.wantErr)
		}
	}
}

func TestTLSIfRequired_Schemes(t *testing.T) {
	config := &tls.Config{}
	for server, want := range map[string]struct{ used, withheld *tls.Config }{
		"tls://a":  {used: config},
		"wss://a":  {used: config},
		"ws://a":   {},
		"nats://a": {withheld: config},
		"a:4222":   {withheld: config},
	} {
		o, err := applyOptions([]string{server}, []nats.Option{Pings(time.Second, 2), TLSIfRequired(config)})
		if err != nil {
			t.Fatal(err)
		}
		if withheld := o.CustomDialer.(*idleDialer).withheldTLS; o.TLSConfig != want.used || withheld != want.withheld {
			t.Errorf("%s: used %p, withheld %p; want %v", server, o.TLSConfig, withheld, want)
		}
	}
}
