package nodecmd

import (
	"crypto/tls"
	"errors"
	"io"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"dht/client/cli/internal/app"
	"dht/configs/certs"
	"dht/configs/remembered"
	"dht/configs/setup"
)

func TestReconnect_RejectsARevokedKey(t *testing.T) {
	text := setup.ClusterFile("home", 1, []setup.Host{{Node: "stolen", Address: "127.0.0.1"}})
	c, err := setup.Create(filepath.Join(t.TempDir(), "home"), text)
	if err != nil {
		t.Fatal(err)
	}
	name := filepath.Join(c.TLSFolder(), "stolen")
	pair, err := tls.LoadX509KeyPair(name+".pem", name+".key")
	if err != nil {
		t.Fatal(err)
	}
	known := remembered.Known(c)
	known.Superseded.Keys = []string{certs.KeyID(pair.Leaf)}
	if err := known.Save(c); err != nil {
		t.Fatal(err)
	}

	l, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{pair}})
	if err != nil {
		t.Fatal(err)
	}
	var received []byte
	var serving sync.WaitGroup
	serving.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			first, _ := io.ReadAll(io.LimitReader(conn, 16))
			received = append(received, first...)
			conn.Close()
		}
	})

	q := nodeQuery{a: &app.App{ConfigFile: c.File, Timeout: time.Minute}, config: c}
	_, _, err = q.status(t.Context(), l.Addr().String())
	l.Close()
	serving.Wait()
	if !errors.Is(err, certs.ErrRevoked) || len(received) > 0 {
		t.Errorf("got %v after sending %q; want ErrRevoked before sending anything", err, received)
	}
}
