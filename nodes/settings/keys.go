package settings

import (
	"slices"
	"strings"

	"dht/events"
)

// This file keeps track of the public keys in the nodes' certificates: which node has which key, which keys are
// revoked, and which renewed certificates are waiting to be fetched. A key is known by its ID; see certs.KeyID.

// Verbs with which dht certs renews the certificate of a running node.
const (
	VerbRequestRenewal     = "request-renewal"     // returns a request that is signed with the node's key
	VerbInstallCertificate = "install-certificate" // takes a certificate in PEM
)

const (
	keyPrefix        = "key/"         // key/NODE/ID: a node has presented this public key
	revokedPrefix    = "revoked/"     // revoked/ID: the name of the node whose key is denied
	supersededPrefix = "superseded/"  // superseded/NODE/ADDR: the TCP address of a machine that was replaced
	depositPrefix    = "certificate/" // certificate/ID: a renewed certificate for the key, in PEM
)

// AddKey records the ID of a public key that a node has presented, unless it is known.
//
// If seenByAll is set, every node sees the key itself and makes the same entry, so the entry need not be sent.
// Otherwise the entry counts as an edit, which is sent to all nodes; see [Store.TakeEdits].
func (s *Store) AddKey(node, id string, seenByAll bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if name := keyPrefix + node + "/" + id; !s.get(name, new(bool)) {
		s.entries[name] = Entry{Version: s.entries[name].Version + 1, Value: encode(true)}
		if !seenByAll {
			s.edited[name] = s.entries[name]
		}
		s.notify()
	}
}

// Keys returns the IDs of all public keys that a node has presented.
func (s *Store) Keys(node string) []string { return s.suffixes(keyPrefix + node + "/") }

// KeyOwner returns the node that has presented a public key, or "" if the key is unknown or revoked.
func (s *Store) KeyOwner(id string) string {
	for _, name := range s.suffixes(keyPrefix) {
		if node, ok := strings.CutSuffix(name, "/"+id); ok && !s.Get(revokedPrefix+id, new(string)) {
			return node
		}
	}
	return ""
}

// RevokeKey denies a public key of a node.
func (s *Store) RevokeKey(node, id string) error { return s.Set(revokedPrefix+id, node) }

// SupersedeAddress marks the TCP address that a node has published as the address of a replaced machine. successor is
// the TCP address of the new machine. If the two are equal, nothing is marked.
func (s *Store) SupersedeAddress(node, successor string) {
	var old Node
	if s.Get(NodePrefix+node, &old) && old.TCP != "" && old.TCP != successor {
		_ = s.Set(supersededPrefix+node+"/"+old.TCP, true) // a boolean always encodes
	}
}

// Superseded returns the revoked keys, and the addresses of replaced machines.
func (s *Store) Superseded() events.Superseded {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.entries.Superseded()
}

// Superseded is like [Store.Superseded].
func (entries Entries) Superseded() (s events.Superseded) {
	for name, e := range entries {
		if e.Value == nil {
			continue
		}
		if id, ok := strings.CutPrefix(name, revokedPrefix); ok {
			s.Keys = append(s.Keys, id)
		} else if addr, ok := strings.CutPrefix(name, supersededPrefix); ok {
			s.Addresses = append(s.Addresses, addr)
		}
	}
	slices.Sort(s.Keys)
	slices.Sort(s.Addresses)
	return s
}

// RevokedKeys returns the IDs of the denied keys.
func (s *Store) RevokedKeys() []string { return s.suffixes(revokedPrefix) }

// RevokedNodes returns the sorted names of the nodes that have a revoked key and no valid one.
func (s *Store) RevokedNodes() (nodes []string) {
	revoked := s.RevokedKeys()
	isValid := func(id string) bool { return !slices.Contains(revoked, id) }
	for _, id := range revoked {
		var node string
		if s.Get(revokedPrefix+id, &node) && !slices.ContainsFunc(s.Keys(node), isValid) {
			nodes = append(nodes, node)
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// Deposit stores a renewed certificate for a public key. The node with that key can then fetch it from any other node.
func (s *Store) Deposit(id string, certificate []byte) error {
	return s.Set(depositPrefix+id, certificate)
}

// Deposited returns the certificate that was left for a public key, or nil.
func (s *Store) Deposited(id string) (certificate []byte) {
	s.Get(depositPrefix+id, &certificate)
	return certificate
}

func (s *Store) suffixes(prefix string) (list []string) {
	for _, name := range s.Names(prefix) {
		list = append(list, strings.TrimPrefix(name, prefix))
	}
	return list
}
