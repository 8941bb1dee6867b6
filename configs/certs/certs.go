// Package certs creates and reads a cluster's certificate authority (CA) and the certificate of each node.
//
// One directory holds ca.pem, and NAME.pem and NAME.key for each node. The CA's key, ca.key, stays on the machine where
// certificates are created: it can sign a certificate for any node. Nodes verify each other by name, not by address, so
// an address may change. A certificate also lists host names and addresses, for other programs such as curl. Only TLS
// 1.3 is used. See docs/guides/security.md.
//
// The package imports only the standard library, and opens no connection.
package certs

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"
)

const (
	authorityFile = "ca.pem"
	authorityKey  = "ca.key"
	// anyNode is a name in every certificate: whoever dials a node asks for it, wherever the node is.
	anyNode = "node.dht.internal"
)

// Files are the certificates in a folder, as one node, or a client, uses them. Safe for concurrent use.
type Files struct {
	folder, node string
	authority    *x509.CertPool
	ends         time.Time // that of the authority, or of the first one that does where there are several

	mu      sync.Mutex // guards what follows
	pair    *tls.Certificate
	written time.Time // when the files of pair were
	looked  time.Time
}

// lookEvery is how often it is looked, at most, whether there is a newer certificate.
const lookEvery = time.Second

// Open reads the authority in folder, and the certificate of node. An empty node is a client, which has none.
func Open(folder, node string) (*Files, error) {
	f := &Files{folder: folder, node: node, authority: x509.NewCertPool()}
	text, err := os.ReadFile(filepath.Join(folder, authorityFile))
	if err != nil {
		return nil, fmt.Errorf("read the cluster's CA: %w", err)
	}
	if !f.authority.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("read the cluster's CA: %s holds no certificate in PEM", f.path(authorityFile))
	}
	f.ends = endOf(text)
	if node == "" {
		return f, nil
	}
	if err := f.read(time.Now()); err != nil {
		return nil, err
	}
	return f, nil
}

// endOf is when the first of the certificates in text ends.
func endOf(text []byte) (end time.Time) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		c, err := x509.ParseCertificate(block.Bytes)
		if err == nil && (end.IsZero() || c.NotAfter.Before(end)) {
			end = c.NotAfter
		}
	}
	return end
}

// Ends is when others do not take the node's certificate any more, unless a newer one is written before.
func (f *Files) Ends() time.Time {
	pair, err := f.certificate()
	if err == nil && pair != nil && pair.Leaf.NotAfter.Before(f.ends) {
		return pair.Leaf.NotAfter
	}
	return f.ends
}

func (f *Files) path(name string) string { return filepath.Join(f.folder, name) }

// read takes the node's certificate from its files, if they are others than before. mu must be held, but by Open.
func (f *Files) read(now time.Time) error {
	f.looked = now
	certificate, key := f.path(f.node+".pem"), f.path(f.node+".key")
	info, err := os.Stat(certificate)
	if err == nil && f.pair != nil && info.ModTime().Equal(f.written) {
		return nil
	}
	var pair tls.Certificate
	if err == nil {
		pair, err = tls.LoadX509KeyPair(certificate, key)
	}
	if err == nil {
		_, err = pair.Leaf.Verify(x509.VerifyOptions{Roots: f.authority, DNSName: anyNode, CurrentTime: now,
			KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}})
	}
	if err == nil && pair.Leaf.Subject.CommonName != f.node {
		err = fmt.Errorf("%s is the certificate of %q", certificate, pair.Leaf.Subject.CommonName)
	}
	if err != nil {
		return fmt.Errorf("read the certificate of node %s: %w", f.node, err)
	}
	f.pair, f.written = &pair, info.ModTime()
	return nil
}

// certificate is the node's newest one. What cannot be read is passed over: it may be half written.
func (f *Files) certificate() (*tls.Certificate, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if now := time.Now(); now.Sub(f.looked) > lookEvery {
		_ = f.read(now)
	}
	return f.pair, nil
}

// Reload reads the node's certificate anew, now.
func (f *Files) Reload() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.read(time.Now())
}

// Server is for a listener on which anybody may ask for a user's password. Nodes show their certificate.
func (f *Files) Server() *tls.Config {
	c := f.config()
	c.ClientAuth = tls.VerifyClientCertIfGiven
	return c
}

// Site is for a listener that browsers ask: they would ask their user for a certificate.
func (f *Files) Site() *tls.Config {
	c := f.config()
	c.ClientAuth = tls.NoClientCert
	return c
}

// Nodes is for both ends of a connection that only nodes may have.
func (f *Files) Nodes() *tls.Config {
	c := f.config()
	c.ClientAuth = tls.RequireAndVerifyClientCert
	return c
}

// Client is for whoever dials a node: it shows a certificate if it has one.
func (f *Files) Client() *tls.Config { return f.config() }

func (f *Files) config() *tls.Config {
	c := &tls.Config{MinVersion: tls.VersionTLS13, ServerName: anyNode, RootCAs: f.authority, ClientCAs: f.authority}
	if f.node != "" {
		c.GetCertificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return f.certificate() }
		c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return f.certificate() }
	}
	return c
}
