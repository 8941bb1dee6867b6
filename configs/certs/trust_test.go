package certs_test

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"os"
	"path/filepath"
	"testing"
	"time"

	"dht/configs/certs"
)

const year = 365 * day

// copyOf returns a copy of a certificate directory.
func copyOf(t *testing.T, dir string) string {
	t.Helper()
	to := t.TempDir()
	if err := os.CopyFS(to, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	return to
}

// renewedAt returns the files of node a after it has renewed its own certificate at now.
func renewedAt(t *testing.T, dir string, now time.Time) *certs.Files {
	t.Helper()
	a := openAt(t, dir, "a", "", now)
	if renewed, err := renew(a, a, dir); !renewed {
		t.Fatalf("no renewal on %v: %v", now, err)
	}
	return a
}

func TestCA_RenewalReachesClients(t *testing.T) {
	for _, age := range []time.Duration{7 * year, 12 * year} {
		home, now := newCertDir(t, "a"), time.Now().Add(age)
		laptop := copyOf(t, home)
		client := openAt(t, laptop, "", "", now)
		browser := &tls.Config{RootCAs: client.Client().RootCAs, ServerName: "10.0.0.5", Time: client.Now}
		a := renewedAt(t, home, now)
		if _, err := handshake(a.Server(), client.Client()); err != nil {
			t.Fatalf("after %d years: %v", age/year, err)
		}
		if end := open(t, laptop, "").Ends(); end.Sub(now) < 9*year {
			t.Errorf("after %d years the client's ca.pem expires on %v", age/year, end)
		}
		if age < 10*year {
			if _, err := handshake(a.Site(), browser); err != nil {
				t.Errorf("a browser with the first ca.pem: %v", err)
			}
		}
		if renewed, err := renew(a, a, home); renewed || err != nil || a.Replaced() {
			t.Errorf("the renewal has not settled: renewed again = %v, %v", renewed, err)
		}
	}
}

func TestCA_OnlyFilesReplaceIt(t *testing.T) {
	home, now := newCertDir(t, "a"), time.Now().Add(7*year)
	node, before := open(t, home, "a"), open(t, home, "").CA()
	other, later := newCertDir(t, "a"), copyOf(t, home) // all have the same name
	foreign := renewedAt(t, other, now).Certificate()
	renewedAt(t, later, now)
	damaged := certs.Read(filepath.Join(later, "ca.pem"))
	damaged.Raw[len(damaged.Raw)-1] ^= 1 // in the signature
	for _, ca := range []*x509.Certificate{certs.Read(filepath.Join(other, "ca.pem")), damaged} {
		if node.Client().VerifyPeerCertificate([][]byte{foreign.Raw, ca.Raw}, nil) == nil {
			t.Error("a certificate of another CA is accepted")
		}
		if !bytes.Equal(node.CA(), before) || !bytes.Equal(open(t, home, "").CA(), before) {
			t.Fatal("a peer has changed the CA")
		}
	}
	if err := certs.ReplaceAuthority(home, "test"); err != nil || node.Replaced() {
		t.Fatalf("the CA counts as replaced before the node has its certificate: %v", err)
	}
	authority, err := certs.LoadAuthority(home)
	if err == nil {
		_, err = authority.Issue("a", nil)
	}
	if err != nil || !node.Replaced() {
		t.Errorf("the new files are not noticed: %v", err)
	}
}

func TestShareCA(t *testing.T) {
	home := newCertDir(t, "a")
	first := open(t, home, "").CA()
	renewed := renewedAt(t, home, time.Now().Add(7*year)).CA()
	if !certs.ShareCA(first, renewed) || certs.ShareCA(first, open(t, newCertDir(t), "").CA()) {
		t.Error("want a CA to match its renewal, and no other CA of the same name")
	}
}
