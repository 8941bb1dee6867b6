// Package certs creates and reads a cluster's certificate authority (CA) and the certificate of each node.
//
// One directory holds ca.pem, and NAME.pem and NAME.key for each node. The CA's key, ca.key, stays on the machine where
// certificates are created: it can sign a certificate for any node. Nodes verify each other by name, not by address, so
// an address may change. A certificate also lists host names and addresses, for other programs such as curl. Only TLS
// 1.3 is used. A renewal keeps the node's key, and a revocation denies that key.
// See docs/guides/certificates.md and docs/design/trust.md.
//
// Read [Files] first, which is what a node uses, and then [Authority], which signs.
//
// The package opens no connection.
package certs

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"dht/events/util/chans"
)

const (
	caFile      = "ca.pem"
	caKeyFile   = "ca.key"
	renewedFile = "certificate.pem" // in the data directory
	timeFile    = "time"            // likewise
	// anyNode is a name in every certificate: clients verify it instead of the address that they dial.
	anyNode = "node.dht.internal"
)

// Options configure [OpenWith].
type Options struct {
	Dir  string // the certificate directory
	Node string // empty for a client, which has no certificate
	// Data is the node's data directory. It holds the stored time, a lower bound for a clock that may be behind; see
	// [Files.Now]. It also holds the renewed certificate if Dir is read-only.
	Data string
	Now  func() time.Time // the machine's clock; nil: time.Now
}

// Files are the certificates in a directory, as one node or a client uses them. It is safe for concurrent use.
//
// The node's certificate is always signed by the CA and names the node, but may have expired. The CA's key never
// changes, and a revoked key stays revoked.
type Files struct {
	dir, node, data  string
	wall             func() time.Time
	ca               atomic.Pointer[trust]
	adopting         sync.Mutex    // orders the changes of ca
	reloaded, newKey chan struct{} // see [Files.Reloaded] and [Files.NewKey]

	mu      sync.Mutex // guards what follows
	pair    *tls.Certificate
	modTime time.Time         // modification time of the certificate file when it was read
	checked time.Time         // when that file was last checked for changes
	stored  time.Time         // the time in the data directory; see [Files.Now]
	future  time.Time         // the start of the node's certificate, if a clock that was ahead has signed it
	seen    map[string]string // the nodes whose certificates were accepted: names by key ID
	revoked map[string]bool   // by key ID
}

// checkInterval is the minimum interval between checks for a newer certificate file.
const checkInterval = time.Second

// Open reads the CA in dir, and the certificate of node. An empty node is a client, which has none.
func Open(dir, node string) (*Files, error) { return OpenWith(Options{Dir: dir, Node: node}) }

// OpenWith is like [Open], with further options. It accepts an expired certificate, so that the node can renew it.
func OpenWith(o Options) (*Files, error) {
	f := &Files{dir: o.Dir, node: o.Node, data: o.Data, wall: o.Now,
		reloaded: make(chan struct{}, 1), newKey: make(chan struct{}, 1),
		seen: map[string]string{}, revoked: map[string]bool{}}
	if f.wall == nil {
		f.wall = time.Now
	}

	text, err := os.ReadFile(f.path(caFile))
	if err != nil {
		return nil, fmt.Errorf("read the cluster's CA: %w", err)
	}
	f.ca.Store(newTrust(text))
	if len(f.ca.Load().roots) == 0 {
		return nil, fmt.Errorf("read the cluster's CA: %s holds no certificate in PEM", f.path(caFile))
	}

	f.LoadTime(o.Data)
	if o.Node == "" {
		return f, nil
	}
	if err := f.read(); err != nil {
		return nil, err
	}
	f.loadRevocation()
	return f, nil
}

// Ends returns the time at which the node's certificate expires, or the CA's if that is earlier.
func (f *Files) Ends() time.Time {
	pair := f.certificate()
	end := f.ca.Load().notAfter
	if pair != nil && pair.Leaf.NotAfter.Before(end) {
		return pair.Leaf.NotAfter
	}
	return end
}

// Certificate returns the certificate that the node presents. It must not be called for a client.
func (f *Files) Certificate() *x509.Certificate { return f.certificate().Leaf }

func (f *Files) path(name string) string { return filepath.Join(f.dir, name) }

// read loads the node's certificate if its file has changed. mu must be held.
func (f *Files) read() error {
	f.checked = time.Now()
	path := f.path(f.node + ".pem")
	info, err := os.Stat(path)
	if err == nil && f.pair != nil && info.ModTime().Equal(f.modTime) {
		return nil
	}

	var pair *tls.Certificate
	if err == nil {
		pair, err = f.load(path)
	}
	if err != nil {
		return fmt.Errorf("read the certificate of node %s: %w", f.node, err)
	}

	// A renewal is saved in the data directory if the certificate directory is read-only.
	if f.data != "" {
		renewed, err := f.load(filepath.Join(f.data, renewedFile))
		if err == nil && !renewed.Leaf.NotAfter.Before(pair.Leaf.NotAfter) {
			pair = renewed
		}
	}

	f.pair = pair
	f.modTime = info.ModTime()
	return nil
}

// load reads a certificate for the node's private key. It may have expired.
func (f *Files) load(path string) (*tls.Certificate, error) {
	pair, err := tls.LoadX509KeyPair(path, f.path(f.node+".key"))
	if err != nil {
		return nil, err
	}
	if _, err := f.verifyChain(pair.Certificate, time.Time{}); err != nil {
		return nil, err
	}
	if name := pair.Leaf.Subject.CommonName; name != f.node {
		return nil, fmt.Errorf("%s is the certificate of %q", path, name)
	}
	return &pair, nil
}

// certificate returns the node's newest certificate, or nil for a client.
func (f *Files) certificate() *tls.Certificate {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.node != "" && time.Since(f.checked) > checkInterval {
		_ = f.read() // the file may be half written
	}
	return f.pair
}

// Reload rereads the node's certificate now.
func (f *Files) Reload() error {
	defer chans.Signal(f.reloaded)
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.read()
}

// Reloaded returns a channel that receives a value after a [Files.Reload].
func (f *Files) Reloaded() <-chan struct{} { return f.reloaded }

// HasAuthorityKey reports whether the CA's key is in the directory.
func (f *Files) HasAuthorityKey() bool {
	_, err := os.Stat(f.path(caKeyFile))
	return err == nil
}

// Server returns the config for a listener on which users log in with a password, and nodes with a certificate.
func (f *Files) Server() *tls.Config {
	c := f.config()
	c.ClientAuth = tls.RequestClientCert
	c.VerifyConnection = func(state tls.ConnectionState) error {
		if !state.DidResume { // a resumed session skips VerifyPeerCertificate
			return nil
		}
		return f.verifyPeer(rawChain(state.PeerCertificates), nil)
	}
	return c
}

// rawChain returns certificates in the form that [tls.Config.VerifyPeerCertificate] takes.
func rawChain(certificates []*x509.Certificate) (chain [][]byte) {
	for _, c := range certificates {
		chain = append(chain, c.Raw)
	}
	return chain
}

// Site returns the config for a listener that browsers use. It requests no certificate, which would cause a prompt.
func (f *Files) Site() *tls.Config { return f.config() }

// Nodes returns the config for both sides of a connection that is restricted to nodes.
func (f *Files) Nodes() *tls.Config {
	c := f.config()
	c.ClientAuth = tls.RequireAnyClientCert
	c.SessionTicketsDisabled = true // a resumed session skips VerifyPeerCertificate
	return c
}

// Client returns the config for connections to a node. It presents a certificate if it has one.
func (f *Files) Client() *tls.Config { return f.config() }

// External returns the config for a server that is not a node. Its certificate must name the dialed host, and be signed
// by the cluster's CA or by one that the system trusts.
func (f *Files) External() *tls.Config {
	roots, err := x509.SystemCertPool()
	if err != nil {
		roots = x509.NewCertPool()
	}
	roots.AppendCertsFromPEM(f.CA())
	return &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: roots}
}

// config replaces the verification of crypto/tls with [Files.verifyPeer], so VerifiedChains is always empty. The
// standard verification rejects a certificate that was issued after the time of a clock that is behind.
func (f *Files) config() *tls.Config {
	pool := f.ca.Load().pool
	c := &tls.Config{MinVersion: tls.VersionTLS13, ServerName: anyNode, RootCAs: pool, ClientCAs: pool,
		Time: f.Now, InsecureSkipVerify: true, VerifyPeerCertificate: f.verifyPeer}
	if f.node != "" {
		c.GetCertificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return f.certificate(), nil }
		c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return f.certificate(), nil }
	}
	return c
}
