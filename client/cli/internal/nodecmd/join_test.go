package nodecmd

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"dht/configs/certs"
	"dht/events"
	"dht/nodes/invite"
	"dht/nodes/tcp/resp"
)

// serveOneDial returns a token whose address accepts one connection, and is closed afterwards.
func serveOneDial(t *testing.T) invite.Token {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	authority, err := certs.OpenAuthority(dir, "home")
	check(err)
	_, err = authority.Issue("linux", nil)
	check(err)
	files, err := certs.Open(dir, "linux")
	check(err)
	ca, err := os.ReadFile(filepath.Join(dir, "ca.pem"))
	check(err)
	token, err := invite.NewToken(invite.ForNode, "pi", ca)
	check(err)
	l, err := tls.Listen("tcp", "127.0.0.1:0", files.Server())
	check(err)
	token.Addrs = []string{l.Addr().String()}
	var wg sync.WaitGroup
	wg.Go(func() {
		conn, err := l.Accept()
		l.Close()
		if err != nil {
			return
		}
		defer conn.Close()
		var w resp.Writer
		w.Bulk(ca)
		_, _ = conn.Write(w.Buf)
		_, _ = io.Copy(io.Discard, conn)
	})
	t.Cleanup(func() {
		l.Close()
		wg.Wait()
	})
	return token
}

func TestEachNode_BlamesFirewallOnlyIfUnreachable(t *testing.T) {
	e := &enrollment{token: serveOneDial(t)}
	for _, wantAdvice := range []bool{false, true} {
		err := e.eachNode(t.Context(), func(*invite.Conn) error {
			return fmt.Errorf("%w from phone", events.ErrUnreachable)
		})
		if !errors.Is(err, events.ErrUnreachable) || strings.Contains(err.Error(), "firewall") != wantAdvice {
			t.Errorf("got %q; want advice about a firewall: %v", err, wantAdvice)
		}
	}
}
