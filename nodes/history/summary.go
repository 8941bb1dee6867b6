package history

import "hash/crc32"

// Summary asks for just enough to list changes. Lines have no values, and a page has only the newest of a key's similar
// lines between two marks. The baseline, intents and values with a TTL serve only to tell what a change has replaced,
// so they are limited to the keys in Changed or on the same page. Those values also show that a change's author gave
// its key a TTL afterwards, which release 0.7.0 mostly leaves out.
type Summary struct {
	Changed  KeyFilter
	Expiring bool // values with a TTL count as changes too
}

// KeyFilter is a Bloom filter of keys, with one hash function. The zero KeyFilter is empty.
type KeyFilter []byte

// Add adds a key.
func (f *KeyFilter) Add(key []byte) {
	const size = 32 << 10
	if len(*f) == 0 {
		*f = make(KeyFilter, size)
	}
	i, mask := f.locate(key)
	(*f)[i] |= mask
}

// MayContain returns true for all keys that were added, and for some others.
func (f *KeyFilter) MayContain(key []byte) bool {
	if len(*f) == 0 {
		return false
	}
	i, mask := f.locate(key)
	return (*f)[i]&mask != 0
}

func (f *KeyFilter) locate(key []byte) (index uint32, mask byte) {
	hash := crc32.ChecksumIEEE(key)
	return hash / 8 % uint32(len(*f)), 1 << (hash % 8)
}
