package cli_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net"
	"os"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
)

// ca FILE NAME writes FILE.pem and FILE.key for a new CA.
func writeCA(ts *testscript.TestScript, _ bool, args []string) {
	template := &x509.Certificate{
		Subject:               pkix.Name{CommonName: args[1]},
		NotAfter:              time.Now().Add(time.Hour),
		IsCA:                  true,
		BasicConstraintsValid: true,
	}
	writeKeyPair(ts, args[0], template, nil)
}

// issue FILE CA LIFETIME writes FILE.pem and FILE.key for 127.0.0.1, signed by CA.pem. LIFETIME may be negative.
func issueCertificate(ts *testscript.TestScript, _ bool, args []string) {
	ca, err := tls.LoadX509KeyPair(ts.MkAbs(args[1]+".pem"), ts.MkAbs(args[1]+".key"))
	ts.Check(err)
	lifetime, err := time.ParseDuration(args[2])
	ts.Check(err)

	template := &x509.Certificate{
		Subject:     pkix.Name{CommonName: args[0]},
		NotAfter:    time.Now().Add(lifetime),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	writeKeyPair(ts, args[0], template, &ca)
}

// writeKeyPair writes file.pem and file.key. Without a CA, the certificate is self-signed.
func writeKeyPair(ts *testscript.TestScript, file string, template *x509.Certificate, ca *tls.Certificate) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	ts.Check(err)
	if ca == nil {
		ca = &tls.Certificate{Leaf: template, PrivateKey: key}
	}

	template.NotBefore = time.Now().Add(-24 * time.Hour)
	cert, err := x509.CreateCertificate(rand.Reader, template, ca.Leaf, key.Public(), ca.PrivateKey)
	ts.Check(err)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	ts.Check(err)

	write := func(name, kind string, der []byte) {
		ts.Check(os.WriteFile(ts.MkAbs(name), pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600))
	}
	write(file+".key", "PRIVATE KEY", private)
	write(file+".pem", "CERTIFICATE", cert)
}
