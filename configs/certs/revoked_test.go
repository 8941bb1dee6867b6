package certs_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"dht/configs/certs"
)

// admit connects a client to listener, and returns the result of the server's handshake. The client reads until the
// server closes the connection, and so receives any session ticket.
func admit(listener net.Listener, client *tls.Config) error {
	var dialer sync.WaitGroup
	defer dialer.Wait()
	dialer.Go(func() {
		if c, err := tls.Dial("tcp", listener.Addr().String(), client); err == nil {
			_, _ = io.ReadAll(c)
			c.Close()
		}
	})

	c, err := listener.Accept()
	if err != nil {
		return err
	}
	defer c.Close()
	return c.(*tls.Conn).Handshake()
}

// A revoked key does not get back in by resuming a session from before.
func TestFiles_RevokedKeyCannotResume(t *testing.T) {
	dir := newCertDir(t, "a", "b")
	for port, config := range map[string]func(*certs.Files) *tls.Config{
		"clients": (*certs.Files).Server,
		"nodes":   (*certs.Files).Nodes,
	} {
		a, b := open(t, dir, "a"), open(t, dir, "b")
		client := b.Client()
		client.ClientSessionCache = tls.NewLRUClientSessionCache(1)
		listener, err := tls.Listen("tcp", "127.0.0.1:0", config(a)) // both sides write at once, which blocks a pipe
		if err != nil {
			t.Fatal(err)
		}
		defer listener.Close()
		if err := admit(listener, client); err != nil {
			t.Fatal(err)
		}

		a.Revoke(certs.KeyID(b.Certificate()))
		if err := admit(listener, client); !errors.Is(err, certs.ErrRevoked) {
			t.Errorf("on the port for %s: got %v, want ErrRevoked", port, err)
		}
	}
}

func TestFiles_OwnRevocationOutlastsARestart(t *testing.T) {
	dir := newCertDir(t, "a")
	a := open(t, dir, "a")
	if err := a.RecordRevocation(); err != nil || !a.Revoked(a.Certificate()) {
		t.Fatalf("RecordRevocation() = %v, and the key is revoked: %t", err, a.Revoked(a.Certificate()))
	}
	if !open(t, dir, "a").Revoked(a.Certificate()) {
		t.Error("the key is valid again after a restart")
	}
}

// A stolen machine still has a valid certificate, with which it could collect the passwords of clients.
func TestDenylist_RefusesARevokedServer(t *testing.T) {
	dir := newCertDir(t, "a", "stolen")
	var denied certs.Denylist
	client := open(t, dir, "").Client()
	checks := 0
	client.VerifyConnection = func(tls.ConnectionState) error {
		checks++
		return nil
	}
	client = denied.Guard(client)
	denied.Add(certs.KeyID(open(t, dir, "stolen").Certificate()))

	for node, want := range map[string]error{"a": nil, "stolen": certs.ErrRevoked} {
		state := tls.ConnectionState{PeerCertificates: []*x509.Certificate{open(t, dir, node).Certificate()}}
		if err := client.VerifyConnection(state); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", node, err, want)
		}
	}
	if checks != 1 {
		t.Errorf("the caller's own check has run %d times, want once", checks)
	}
}

// dht revoke denies these keys.
func TestIssuedKeys(t *testing.T) {
	dir := newCertDir(t, "a", "b")
	want := []string{certs.KeyID(open(t, dir, "a").Certificate())}
	if err := os.Rename(filepath.Join(dir, "b.pem"), filepath.Join(dir, "a.invited")); err != nil {
		t.Fatal(err)
	}
	if got := certs.IssuedKeys(dir, "a"); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q, without the key of b", got, want)
	}
}

// A node believes the renewal service's report that its own key is revoked, and stops for good.
func TestRenewalClient_RefusesARevokedServer(t *testing.T) {
	dir := newCertDir(t, "a", "stolen")
	a, stolen := open(t, dir, "a"), open(t, dir, "stolen").Certificate()
	a.Revoke(certs.KeyID(stolen))
	if err := a.RenewalClient().VerifyPeerCertificate([][]byte{stolen.Raw}, nil); !errors.Is(err, certs.ErrRevoked) {
		t.Errorf("got %v, want ErrRevoked", err)
	}
}
