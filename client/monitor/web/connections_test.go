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

// certificates are those of one node.
func certificates(t *testing.T) *certs.Files {
	t.Helper()
	folder := t.TempDir()
	authority, err := certs.OpenAuthority(folder, "test")
	if err == nil {
		_, err = authority.Issue("linux", nil)
	}
	files, errFiles := certs.Open(folder, "linux")
	if err := errors.Join(err, errFiles); err != nil {
		t.Fatal(err)
	}
	return files
}

// TestConnections_CutsOff: a client that takes nothing makes room at once. TLS would first write to it, and wait for 5
// s.
func TestConnections_CutsOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		files := certificates(t)
		here, there := net.Pipe()
		defer there.Close()
		deaf := tls.Server(here, files.Site())
		shaken := make(chan error, 1)
		go func() { shaken <- deaf.Handshake() }()
		client := tls.Client(there, files.Client())
		if err := errors.Join(client.Handshake(), <-shaken); err != nil {
			t.Fatal(err)
		}
		c := newConnections(minConns * filesShare)
		c.register(t.Context(), deaf)
		began := time.Now()
		c.evict()
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("everybody waits for it for %v", took)
		}
		if _, err := deaf.Write([]byte("x")); err == nil {
			t.Error("it stays")
		}
	})
}

// TestServer_LogStaysShort: nobody fills the disk with failed handshakes.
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
			_, _ = io.Copy(io.Discard, conn) // until it is left
			conn.Close()
		})
	}
	clients.Wait()
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if lines := strings.Count(log.String(), "\n"); lines > 1 {
		t.Errorf("%d lines:\n%s", lines, log.String())
	}
}
