package certs

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"dht/events/util/chans"
	"dht/events/util/times"
)

// ErrRevoked reports a certificate whose key was revoked.
var ErrRevoked = errors.New("the key was revoked")

// KeyID identifies the public key of c, which renewals keep. It is the SHA-256 hash of the key in hexadecimal.
func KeyID(c *x509.Certificate) string { return PublicKeyID(c.RawSubjectPublicKeyInfo) }

// PublicKeyID is like [KeyID] for a public key in PKIX form.
func PublicKeyID(key []byte) string {
	sum := sha256.Sum256(key)
	return hex.EncodeToString(sum[:])
}

// IssuedKeys returns the [KeyID] of each certificate for node that is in dir. That of a node which has joined by token
// is in the file NODE.invited.
func IssuedKeys(dir, node string) (ids []string) {
	for _, suffix := range []string{".pem", ".invited"} {
		if c := Read(filepath.Join(dir, node+suffix)); c != nil && c.Subject.CommonName == node {
			ids = append(ids, KeyID(c))
		}
	}
	return ids
}

// Read returns the first certificate in a PEM file without verifying it, or nil.
func Read(path string) *x509.Certificate {
	text, _ := os.ReadFile(path)
	if list := decode(text); list != nil {
		return list[0]
	}
	return nil
}

// verifyPeer accepts the certificate of a node unless it has expired or was revoked. It also accepts an empty chain.
// Only a client of [Files.Server] or [Files.Site] can have one, because crypto/tls requires a certificate from all
// other peers.
func (f *Files) verifyPeer(chain [][]byte, _ [][]*x509.Certificate) error {
	if len(chain) == 0 {
		return nil
	}
	c, err := f.verifyChain(chain, f.Now())
	if err != nil {
		return err
	}
	return f.admit(c)
}

// IsNode reports whether chain begins with a certificate that was issued for a node of any cluster. It does not verify
// the chain.
func IsNode(chain []*x509.Certificate) bool {
	return len(chain) > 0 && slices.Contains(chain[0].DNSNames, anyNode)
}

// verifyChain checks that the CA has signed a node's certificate, and that the certificate has not expired at now.
//
// A certificate that is not valid yet is accepted. The CA does not sign in advance, so that only shows that the local
// clock is behind. The chain is therefore verified as of the latest NotBefore in it, if that is after now. With a zero
// now, an expired certificate thus passes too.
func (f *Files) verifyChain(raw [][]byte, now time.Time) (*x509.Certificate, error) {
	o := x509.VerifyOptions{Intermediates: x509.NewCertPool(), DNSName: anyNode,
		CurrentTime: times.Later(now, f.ca.Load().notBefore)}

	chain := make([]*x509.Certificate, len(raw))
	for i, der := range raw {
		c, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, err
		}
		chain[i] = c
		if i > 0 {
			// The chain may carry the CA's renewed certificate.
			f.adopt(c)
			o.Intermediates.AddCert(c)
		}
		o.CurrentTime = times.Later(o.CurrentTime, c.NotBefore)
	}

	o.Roots = f.ca.Load().pool
	if _, err := chain[0].Verify(o); err != nil {
		return nil, &tls.CertificateVerificationError{UnverifiedCertificates: chain, Err: err}
	}
	return chain[0], nil
}

// admit records the key of a verified certificate, unless it is revoked.
func (f *Files) admit(c *x509.Certificate) error {
	id := KeyID(c)
	name := c.Subject.CommonName

	f.mu.Lock()
	defer f.mu.Unlock()
	if f.revoked[id] {
		return fmt.Errorf("certificate of %s: %w", name, ErrRevoked)
	}
	if _, known := f.seen[id]; !known {
		f.seen[id] = name
		chans.Signal(f.newKey)
	}
	return nil
}

// Seen returns the names of the nodes whose certificates were accepted, by [KeyID]. It omits revoked keys.
func (f *Files) Seen() map[string]string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return maps.Clone(f.seen)
}

// NewKey returns a channel that receives a value when [Files.Seen] has grown.
func (f *Files) NewKey() <-chan struct{} { return f.newKey }

// Revoke denies the key with a [KeyID] in all later handshakes and renewals. It reports whether the key was accepted
// before, so that connections may be open.
func (f *Files) Revoke(id string) (wasSeen bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, wasSeen = f.seen[id]
	delete(f.seen, id)
	f.revoked[id] = true
	return wasSeen
}

// Revoked reports whether the key of c is revoked.
func (f *Files) Revoked(c *x509.Certificate) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.revoked[KeyID(c)]
}
