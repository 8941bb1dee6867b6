package setup

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"dht/configs"
	"dht/configs/certs"
)

// HasNodeKey reports whether the cluster directory dir has a private key and a matching certificate for node, and that
// key is one of keys. keys holds results of [certs.KeyID].
func HasNodeKey(dir, node string, keys []string) bool {
	dir = filepath.Join(dir, tlsFolder)
	pair, err := tls.LoadX509KeyPair(filepath.Join(dir, node+".pem"), filepath.Join(dir, node+".key"))
	return err == nil && slices.Contains(keys, certs.KeyID(pair.Leaf))
}

// HasCAKey reports whether the cluster directory dir has the private key for the certificate ca.
func HasCAKey(dir string, ca []byte) bool {
	key, _ := configs.ReadFile(filepath.Join(dir, tlsFolder, caKeyFile))
	_, err := tls.X509KeyPair(ca, key)
	return err == nil
}

// retireCAKey renames the key of a replaced CA, if the certificate directory dir has one.
func retireCAKey(dir string) error {
	key := filepath.Join(dir, caKeyFile)
	if err := os.Rename(key, key+".replaced"); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("set the key of the old CA aside: %w", err)
	}
	return nil
}

// InvitedCertificate returns a certificate for the key of a node that has joined by token, or nil.
func InvitedCertificate(c *configs.Config, node string) *x509.Certificate {
	return certs.Read(invitedFile(c, node))
}
