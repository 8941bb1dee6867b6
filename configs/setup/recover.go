package setup

import (
	"crypto/x509"
	"fmt"
	"path/filepath"
	"slices"

	"dht/configs"
	"dht/configs/certs"
	"dht/configs/remembered"
	"dht/events"
	"dht/nodes/access"
)

// This file has the changes to a machine's files with which dht recover moves a cluster to a new certificate authority
// (CA). One machine creates the CA with [ReplaceCA], and the others adopt it with [TrustCA].

// RecoveryFile returns the path of the file that holds the token of dht recover.
func RecoveryFile(c *configs.Config) string { return filepath.Join(c.TLSFolder(), "recovery-token") }

// NodeCertificate returns the certificate of a node on this machine, whichever CA has signed it.
func NodeCertificate(c *configs.Config, node string) (*x509.Certificate, error) {
	path := filepath.Join(c.TLSFolder(), node+".pem")
	if certificate := certs.Read(path); certificate != nil {
		return certificate, nil
	}
	return nil, fmt.Errorf("%w: cannot read a certificate in %s", events.ErrConfig, path)
}

// SignKnown is like [Sign], but takes the name of a member and its public key in PKIX form. If the member is not in the
// cluster file, the certificate lacks the member's addresses until its first renewal.
func SignKnown(c *configs.Config, node string, key []byte) ([]byte, error) {
	pub, err := x509.ParsePKIXPublicKey(key)
	if err != nil {
		return nil, fmt.Errorf("parse the key of %s: %w", node, err)
	}
	n, _ := c.Node(node)
	n.Name = node
	text, err := Sign(c, n, pub)
	if err == nil {
		_ = configs.WriteFile(invitedFile(c, node), text) // optional: a service may lack the permission
	}
	return text, err
}

// ReplaceCA creates a new CA on the machine of self, and keeps the names that all certificates share.
func ReplaceCA(c *configs.Config, self configs.Node) error {
	old, err := NodeCertificate(c, self.Name)
	if err != nil {
		return err
	}
	// The shared names were listed on the machine with the old CA, but this node's certificate has them too.
	shared := slices.DeleteFunc(certs.AddedNames(old), func(name string) bool {
		return slices.Contains(self.Hosts(), name)
	})
	if err := AddNames(c, shared); err != nil {
		return err
	}

	// All nodes keep their keys. An invited file marks a node as having a key of its own, so that Certify creates no
	// new one; see invitedFile.
	for _, n := range c.Nodes {
		if err := configs.WriteFile(invitedFile(c, n.Name), nil); err != nil {
			return err
		}
	}

	if err := retireCAKey(c.TLSFolder()); err != nil {
		return err
	}
	return certs.ReplaceAuthority(c.TLSFolder(), c.Name)
}

// CatchUp rewrites the cluster file with the map m and the known addresses of its members, and keeps the old text in a
// file with the suffix .old. The nodes in local keep their addresses. If c has the epoch of m or a later one, CatchUp
// changes nothing and returns c.
func CatchUp(c *configs.Config, m events.Cluster, local []configs.Node) (*configs.Config, error) {
	if c.Epoch >= m.Epoch {
		return c, nil
	}

	// next is the cluster file with the members of m. known adds the addresses that this machine remembers for them.
	next := c.Under(m, nil)
	known := remembered.Known(c).Current(next)
	for i, n := range next.Nodes {
		isLocal := slices.ContainsFunc(local, func(own configs.Node) bool { return own.Name == n.Name })
		if current, err := known.Node(n.Name); err == nil && !isLocal {
			next.Nodes[i] = current
		}
	}

	if err := next.Validate(); err != nil {
		return nil, err
	}

	old, err := configs.ReadFile(c.File)
	if err != nil {
		return nil, err
	}
	if err := configs.WriteFile(c.File+".old", old); err != nil {
		return nil, err
	}
	return next, next.Save()
}

// TrustCA makes this machine use the CA with the certificate ca, and gives its nodes their certificates from that CA.
func TrustCA(c *configs.Config, ca []byte, certificates map[string][]byte) error {
	dir := c.TLSFolder()
	for node, text := range certificates {
		if err := configs.WriteFile(filepath.Join(dir, node+".pem"), text); err != nil {
			return err
		}
	}
	if err := configs.WriteFile(filepath.Join(dir, caFile), ca); err != nil {
		return err
	}
	// If this machine has a CA key that does not fit the new certificate, that is the old CA's key. Set it aside.
	if _, err := certs.LoadAuthority(dir); err != nil {
		return retireCAKey(dir)
	}
	return nil
}

// NewLogin gives a user a new password in the users file, and makes it the login of this machine's commands.
func NewLogin(c *configs.Config, user access.User) error {
	password, hash, err := access.NewPassword()
	if err == nil {
		err = AddUser(c, access.Account{User: user, Hash: hash})
	}
	if err != nil {
		return err
	}
	return saveLogin(c.LoginFile(), user.Name, password)
}
