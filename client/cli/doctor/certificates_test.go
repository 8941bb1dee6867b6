package doctor

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"
)

// signer is a certificate authority.
type signer struct {
	*testing.T
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	pem  []byte
}

func newAuthority(t *testing.T, expiry time.Time) signer {
	s := signer{T: t}
	s.pem, s.key = s.issue(&x509.Certificate{Subject: pkix.Name{CommonName: "ca"}, IsCA: true, BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageCertSign}, expiry)
	list, err := parse(s.pem)
	if err != nil {
		t.Fatal(err)
	}
	s.cert = list[0]
	return s
}

var validFrom = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// issue signs a certificate. It is self-signed if s has no certificate yet.
func (s signer) issue(c *x509.Certificate, expiry time.Time) (text []byte, key *ecdsa.PrivateKey) {
	s.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		s.Fatal(err)
	}
	c.SerialNumber, c.NotBefore, c.NotAfter = big.NewInt(1), validFrom, expiry
	parent, parentKey := s.cert, s.key
	if parent == nil {
		parent, parentKey = c, key
	}
	der, err := x509.CreateCertificate(rand.Reader, c, parent, &key.PublicKey, parentKey)
	if err != nil {
		s.Fatal(err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), key
}

func (s signer) pair(name string, expiry time.Time) pair {
	s.Helper()
	cert, key := s.issue(&x509.Certificate{Subject: pkix.Name{CommonName: name}}, expiry)
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		s.Fatal(err)
	}
	return pair{name: name, cert: cert, key: pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), mode: 0o600}
}

// renewed returns the same CA with a certificate that is valid from a later time.
func (s signer) renewed(at time.Time) signer {
	s.Helper()
	c := *s.cert
	c.NotBefore = at
	der, err := x509.CreateCertificate(rand.Reader, &c, &c, &s.key.PublicKey, s.key)
	if err != nil {
		s.Fatal(err)
	}
	s.pem = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	return s
}

func TestCertified(t *testing.T) {
	day := 24 * time.Hour
	ca, other := newAuthority(t, validFrom.Add(3650*day)), newAuthority(t, validFrom.Add(3650*day))
	shortLived := newAuthority(t, validFrom.Add(50*day))
	renewed := ca.renewed(validFrom.Add(day))
	year := validFrom.Add(365 * day)
	linux, mixed := ca.pair("linux", year), ca.pair("linux", year)
	readable := linux
	readable.mode, mixed.key = 0o640, linux.key
	for _, test := range []struct {
		ca    signer
		pair  pair
		after time.Duration // since validFrom
		want  string
	}{
		{ca, linux, day, "ok: the certificate of linux is valid until 2027-01-01"},
		{ca, linux, 340 * day, "warn: the certificate of linux expires on 2027-01-01"},
		{ca, linux, 366 * day, "bad: the certificate of linux expired on 2027-01-01"},
		{ca, linux, -day, "bad: the certificate of linux is not valid before 2026-01-01"},
		{renewed, linux, 2 * day, "ok: the certificate of linux is valid until 2027-01-01"},
		{other, linux, day, "bad: the certificate of linux is not signed by ca.pem"},
		{ca, readable, day, "bad: other users of this machine can read linux.key"},
		{ca, mixed, day, "bad: linux.key does not belong to linux.pem"},
		{shortLived, shortLived.pair("linux", year), 49 * day, "warn: the certificate authority expires on 2026-02-20"},
		{shortLived, shortLived.pair("linux", year), -day, "bad: the certificate of linux is not valid before 2026-01-01"},
		{signer{pem: []byte("no")}, linux, day, "bad: ca.pem: no certificate in PEM"},
	} {
		got := lines([]Finding{checkCertificate(test.ca.pem, test.pair, validFrom.Add(test.after), standing{})})
		if got != test.want {
			t.Errorf("got %s, want %s", got, test.want)
		}
	}
}

// TestMachine_Certificates checks the certificates next to the cluster file.
func TestMachine_Certificates(t *testing.T) {
	c := load(t, 1, oneMachine)
	dir := t.TempDir()
	c.File, c.TLS = filepath.Join(dir, "x.toml"), "tls"
	m := Machine{Config: c, Nodes: c.Nodes[:1]}
	if got := lines(m.certificates(standing{})); got != "bad: there is no "+filepath.Join(dir, "tls", "ca.pem") {
		t.Error(got)
	}
	expiry := time.Now().Add(365 * 24 * time.Hour)
	ca := newAuthority(t, expiry)
	linux := ca.pair("linux", expiry)
	if err := os.Mkdir(filepath.Join(dir, "tls"), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string][]byte{"ca.pem": ca.pem, "linux.pem": linux.cert, "linux.key": linux.key} {
		if err := os.WriteFile(filepath.Join(dir, "tls", name), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	want := "ok: the certificate of linux is valid until " + expiry.UTC().Format(time.DateOnly)
	if got := lines(m.certificates(standing{})); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if err := os.Chmod(filepath.Join(dir, "tls", "linux.key"), 0o644); err != nil {
		t.Fatal(err)
	}
	got := lines(m.certificates(standing{}))
	if runtime.GOOS != "windows" && got != "bad: other users of this machine can read linux.key" {
		t.Error(got)
	}
	if !HasKey(c, "linux") || HasKey(c, "mac") {
		t.Error("HasKey should be true for linux only")
	}
}
