package web

import (
	"context"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"dht/client"
	"dht/events"
)

// pipeListener accepts the connections that are sent to it.
type pipeListener chan net.Conn

func (l pipeListener) Accept() (net.Conn, error) {
	if conn, ok := <-l; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (l pipeListener) Close() error   { close(l); return nil }
func (l pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

// noNodes is a transport on which nothing answers.
type noNodes struct{}

func (noNodes) Ask(ctx context.Context, _ string, _ client.Message, _ func([]byte) bool) (int, error) {
	<-ctx.Done()
	return 1, nil
}

func (noNodes) MaxMessage() int { return 1 << 20 }
func (noNodes) Close() error    { return nil }

// servePipe returns a server that can run in virtual time, and a connection to it.
func servePipe(t *testing.T) (*Server, net.Conn) {
	s, err := Listen("127.0.0.1:0", Options{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	s.listener.Close() // virtual time cannot advance while a goroutine waits for a socket
	cl := client.New(noNodes{}, client.Options{})
	here, there := net.Pipe()
	t.Cleanup(func() { here.Close(); s.Close(); cl.Close() })
	err = s.Serve(Backend{Client: cl, Info: func() events.Info { return events.Info{} }, Ready: func() error { return nil }})
	if err != nil {
		t.Fatal(err)
	}
	l := make(pipeListener)
	go s.http.Serve(l)
	l <- there
	return s, here
}

func TestServer_CloseIsFast(t *testing.T) {
	const subscribe = "GET /v1/events HTTP/1.1\r\nHost: localhost\r\n\r\n"
	for _, tt := range []struct {
		name, request, reply string
		within               time.Duration
	}{
		{"unused connection", "", "", 10 * time.Millisecond}, // browsers open them in advance
		{"event stream", subscribe, "text/event-stream", 10 * time.Millisecond},
		{"event stream that is not read", subscribe, "", time.Second},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, conn := servePipe(t)
				if _, err := io.WriteString(conn, tt.request); err != nil {
					t.Fatal(err)
				}
				var reply strings.Builder
				if tt.reply != "" {
					go io.Copy(&reply, conn)
				}
				synctest.Wait()
				begun := time.Now()
				if err := s.Close(); err != nil || time.Since(begun) > tt.within {
					t.Errorf("Close returned %v after %v", err, time.Since(begun))
				}
				if synctest.Wait(); !strings.Contains(reply.String(), tt.reply) {
					t.Errorf("the reply is %q", &reply)
				}
			})
		})
	}
}
