package web

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"dht/configs/certs"
)

// certificates creates the certificates of one node.
func certificates(t *testing.T) *certs.Files {
	t.Helper()
	dir := t.TempDir()
	authority, err := certs.OpenAuthority(dir, "test")
	if err == nil {
		_, err = authority.Issue("linux", nil)
	}
	files, errFiles := certs.Open(dir, "linux")
	if err := errors.Join(err, errFiles); err != nil {
		t.Fatal(err)
	}
	return files
}

// TestConnections_EvictsWithoutWaiting checks that a client that does not read is evicted at once. Closing a TLS
// connection would first write to it, and block for 5 s.
func TestConnections_EvictsWithoutWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		files := certificates(t)
		here, there := net.Pipe()
		defer there.Close()
		stalled := tls.Server(here, files.Site())
		handshake := make(chan error, 1)
		go func() { handshake <- stalled.Handshake() }()
		client := tls.Client(there, files.Client())
		if err := errors.Join(client.Handshake(), <-handshake); err != nil {
			t.Fatal(err)
		}
		c := newConnections(minConns * filesShare)
		c.register(t.Context(), stalled)
		began := time.Now()
		c.evict()
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("eviction took %v, want at most 3s", took)
		}
		if _, err := stalled.Write([]byte("x")); err == nil {
			t.Error("the evicted connection is still open")
		}
	})
}

// TestServer_LogStaysShort checks that failed handshakes cannot flood the log.
func TestServer_LogStaysShort(t *testing.T) {
	var log bytes.Buffer
	s, err := Listen("127.0.0.1:0", Options{TLS: certificates(t).Site(), Logger: slog.New(slog.NewTextHandler(&log, nil))})
	if err != nil {
		t.Fatal(err)
	}
	var clients sync.WaitGroup
	for range 20 {
		conn, err := net.Dial("tcp", s.listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		clients.Go(func() {
			_, _ = io.WriteString(conn, "GET / HTTP/1.1\r\n\r\n")
			_, _ = io.Copy(io.Discard, conn) // until the server closes the connection
			conn.Close()
		})
	}
	clients.Wait()
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if lines := strings.Count(log.String(), "\n"); lines > 1 {
		t.Errorf("%d log lines, want at most 1:\n%s", lines, log.String())
	}
}
