package client_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"dht/client"
	"dht/events"
)

// TestConnectTCP_Authentication checks that a busy node is not reported as a wrong password.
func TestConnectTCP_Authentication(t *testing.T) {
	for reply, want := range map[string]error{
		"-WRONGPASS invalid username-password pair": events.ErrPermission,
		"-TRYAGAIN too many clients are logging in": events.ErrBusy,
		"-TRYAGAIN the node has just started":       events.ErrBusy,
	} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		done := make(chan struct{})
		go func() {
			defer close(done)
			for {
				conn, err := l.Accept()
				if err != nil {
					return
				}
				_, _ = conn.Read(make([]byte, 100))
				_, _ = io.WriteString(conn, reply+"\r\n")
				conn.Close()
			}
		}()
		c, err := client.ConnectTCP(t.Context(), l.Addr().String(), client.Options{User: "bob", Password: "x"})
		if err == nil {
			_, err = c.Get(t.Context(), []byte("x"))
			c.Close()
		}
		if !errors.Is(err, want) {
			t.Errorf("%s: %v", reply, err)
		}
		if reason, busy := strings.CutPrefix(reply, "-TRYAGAIN "); busy && !strings.Contains(fmt.Sprint(err), reason) {
			t.Errorf("the error %q lacks the node's reason %q", err, reason)
		}
		l.Close()
		<-done
	}
}

// TestConnectTCP_CancelledInHandshake checks that the dial returns at once and closes its connection, without a data
// race.
func TestConnectTCP_CancelledInHandshake(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var server sync.WaitGroup
	defer server.Wait()
	defer l.Close()
	ctx, cancel := context.WithCancel(t.Context())
	server.Go(func() {
		defer cancel()
		conn, err := l.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		_, _ = conn.Read(make([]byte, 1)) // the handshake has begun
		cancel()
		_, _ = io.Copy(io.Discard, conn)
	})
	_, err = client.ConnectTCP(ctx, l.Addr().String(), client.Options{TLS: new(tls.Config), Timeout: time.Hour})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want context.Canceled", err)
	}
}
