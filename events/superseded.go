package events

import "slices"

// Superseded identifies the machines that were revoked or replaced, so that clients avoid them. Its lists are sorted.
type Superseded struct {
	// Keys are the revoked node keys, each the SHA-256 hash of a SubjectPublicKeyInfo in hexadecimal.
	Keys []string `json:"keys,omitempty"`
	// Addresses are the TCP addresses that nodes had before they were replaced, each as NODE/HOST:PORT.
	Addresses []string `json:"addresses,omitempty"`
}

// Union returns what is in s or in other.
func (s Superseded) Union(other Superseded) Superseded {
	union := func(a, b []string) []string {
		return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
	}
	return Superseded{Keys: union(s.Keys, other.Keys), Addresses: union(s.Addresses, other.Addresses)}
}

// HasAddress reports whether addr is the TCP address of a machine that node has had before it was replaced.
func (s Superseded) HasAddress(node, addr string) bool {
	return slices.Contains(s.Addresses, node+"/"+addr)
}
