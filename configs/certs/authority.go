package certs

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"time"
)

const (
	authorityLasts = 10 * 365 * 24 * time.Hour
	// nodeLasts is as long as browsers take a certificate, a little less.
	nodeLasts = 395 * 24 * time.Hour
	// renewBefore is how long before its end a certificate ought to be replaced.
	renewBefore = 60 * 24 * time.Hour
	// clocksDiffer is how far behind a machine's clock may be that is to take a new certificate.
	clocksDiffer = time.Hour
)

// errNoKey says that certificates can be made elsewhere only.
var errNoKey = errors.New("ca.key is on the machine where the cluster's certificates were created")

// Authority signs the certificates of a cluster's nodes.
type Authority struct {
	Now func() time.Time // the clock for new certificates

	folder string
	pair   tls.Certificate
}

// OpenAuthority returns the authority in folder, or makes one for cluster where there is none.
func OpenAuthority(folder, cluster string) (*Authority, error) {
	a, err := LoadAuthority(folder)
	if !errors.Is(err, fs.ErrNotExist) {
		return a, err
	}
	a = &Authority{Now: time.Now, folder: folder}
	if _, err := os.Stat(a.path(authorityFile)); err == nil {
		return nil, fmt.Errorf("sign certificates in %s: %w", folder, errNoKey)
	}
	if err := os.MkdirAll(folder, 0o700); err != nil {
		return nil, fmt.Errorf("create the certificate directory: %w", err)
	}
	now := a.Now()
	template := &x509.Certificate{Subject: pkix.Name{CommonName: "dht " + cluster}, IsCA: true, MaxPathLenZero: true,
		BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature,
		NotBefore: now.Add(-clocksDiffer), NotAfter: now.Add(authorityLasts)}
	a.pair, err = a.make(template, authorityFile, authorityKey)
	return a, wrapped("create the cluster's CA", err)
}

// LoadAuthority returns the CA in folder. The error matches [fs.ErrNotExist] if its key is not there.
func LoadAuthority(folder string) (*Authority, error) {
	pair, err := tls.LoadX509KeyPair(filepath.Join(folder, authorityFile), filepath.Join(folder, authorityKey))
	if err != nil {
		return nil, fmt.Errorf("read the cluster's CA: %w", err)
	}
	return &Authority{Now: time.Now, folder: folder, pair: pair}, nil
}

func wrapped(what string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", what, err)
}

func (a *Authority) path(name string) string { return filepath.Join(a.folder, name) }

// Issue writes a certificate for node, which is reached at hosts, names or addresses, unless there is one that is
// good for a while. Who dials a node by dht needs no such host, other programs do.
func (a *Authority) Issue(node string, hosts []string) (made bool, err error) {
	now := a.Now()
	if a.isGood(node, hosts, now) {
		return false, nil
	}
	_, err = a.make(nodeTemplate(node, hosts, now), node+".pem", node+".key")
	return true, wrapped("create the certificate of node "+node, err)
}

// Sign returns a certificate in PEM for a node that keeps its private key to itself. It writes no file.
func (a *Authority) Sign(node string, hosts []string, pub crypto.PublicKey) ([]byte, error) {
	return a.signAt(a.Now(), node, hosts, pub)
}

func (a *Authority) signAt(now time.Time, node string, hosts []string, pub crypto.PublicKey) ([]byte, error) {
	der, err := x509.CreateCertificate(rand.Reader, nodeTemplate(node, hosts, now), a.pair.Leaf, pub, a.pair.PrivateKey)
	if err != nil {
		return nil, fmt.Errorf("sign the certificate of node %s: %w", node, err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), nil
}

func nodeTemplate(node string, hosts []string, now time.Time) *x509.Certificate {
	template := &x509.Certificate{Subject: pkix.Name{CommonName: node}, KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		NotBefore:   now.Add(-clocksDiffer), NotAfter: now.Add(nodeLasts)}
	template.DNSNames, template.IPAddresses = namesOf(hosts)
	return template
}

// namesOf are the hosts of a node with those that every node has.
func namesOf(hosts []string) (names []string, addresses []net.IP) {
	for _, host := range append([]string{anyNode, "localhost", "127.0.0.1", "::1"}, hosts...) {
		if ip := net.ParseIP(host); ip != nil {
			if !slices.ContainsFunc(addresses, ip.Equal) {
				addresses = append(addresses, ip)
			}
		} else if !slices.Contains(names, host) {
			names = append(names, host)
		}
	}
	return names, addresses
}

// isGood reports whether a node's certificate need not be replaced.
func (a *Authority) isGood(node string, hosts []string, now time.Time) bool {
	pair, err := tls.LoadX509KeyPair(a.path(node+".pem"), a.path(node+".key"))
	if err != nil || pair.Leaf.CheckSignatureFrom(a.pair.Leaf) != nil || now.Add(renewBefore).After(pair.Leaf.NotAfter) {
		return false
	}
	return covers(pair.Leaf, hosts)
}

// covers reports whether c lists all of hosts.
func covers(c *x509.Certificate, hosts []string) bool {
	return !slices.ContainsFunc(hosts, func(host string) bool { return c.VerifyHostname(host) != nil })
}

// make signs template for a new key, by itself if this is the authority's own, and writes both.
func (a *Authority) make(template *x509.Certificate, certificateFile, keyFile string) (pair tls.Certificate,
	err error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return pair, err
	}
	signer, signerKey := template, any(key)
	if a.pair.Leaf != nil {
		signer, signerKey = a.pair.Leaf, a.pair.PrivateKey
	}
	certificate, err := x509.CreateCertificate(rand.Reader, template, signer, key.Public(), signerKey)
	if err != nil {
		return pair, err
	}
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return pair, err
	}
	certificate = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate})
	secret = pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret})
	// The certificate comes last: by its time others see that both are new.
	if err := replace(a.path(keyFile), secret, 0o600); err != nil {
		return pair, err
	}
	if err := replace(a.path(certificateFile), certificate, 0o644); err != nil {
		return pair, err
	}
	return tls.X509KeyPair(certificate, secret)
}

// replace writes a file that is whole whenever somebody reads it, and durable before another one is written: a
// certificate is of no use without its key.
func replace(path string, text []byte, mode os.FileMode) error {
	next := path + ".new"
	f, err := os.OpenFile(next, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, mode)
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(next, path); err != nil || runtime.GOOS == "windows" { // which syncs no folders
		return err
	}
	folder, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	return errors.Join(folder.Sync(), folder.Close())
}
