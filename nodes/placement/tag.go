package placement

import (
	"bytes"
	"slices"
)

// Tag returns the hash tag of key as Redis Cluster defines it: the text between the first "{" and the first "}" after
// it. It returns nil if there is no such text, or if it is empty.
func Tag(key []byte) []byte {
	_, rest, _ := bytes.Cut(key, []byte("{"))
	if end := bytes.IndexByte(rest, '}'); end > 0 {
		return rest[:end]
	}
	return nil
}

// HashTags reports whether the map hashes a key's [Tag] instead of the whole key. Keys with the same tag then have the
// same owners, unless a prefix rule tells them apart: prefixes are always matched against the whole key.
func (m *Map) HashTags() bool { return m.hashTags }

// hashInput returns the part of key that the map hashes.
func (m *Map) hashInput(key []byte) []byte {
	if m.hashTags {
		if tag := Tag(key); tag != nil {
			return tag
		}
	}
	return key
}

// NeedHashTags returns the nodes that must be known to support hash tags before the map after can follow m. If m
// already uses hash tags, those are the nodes that join. If after turns hash tags on, they are all nodes of both maps,
// except those that after declares lost.
func (m *Map) NeedHashTags(after *Map) []string { return m.needSupport(after, (*Map).HashTags) }

// needSupport is like [Map.NeedHashTags] for any feature. uses reports whether a map uses that feature.
func (m *Map) needSupport(after *Map, uses func(*Map) bool) []string {
	joining := without(after.Names(nil), m.Names(nil))
	switch {
	case uses(m):
		return joining
	case uses(after):
		return slices.DeleteFunc(append(m.Names(nil), joining...), after.GaveUp)
	}
	return nil
}
