package history

import "hash/crc32"

// Summary asks a backward scan for just enough to list changes. Lines have no values. Of the lines of a key that are of
// one kind and lie between the same two marks, a page has only the newest.
//
// Some lines are no changes, and only tell what a change has replaced: those of a [Query.Baseline], the intents with
// which transactions lock keys, and values with a TTL. They are limited to the keys that are in Changed or on the same
// page. Values with a TTL also show that a change's author gave its key a TTL afterwards, which release 0.7.0 mostly
// leaves out.
type Summary struct {
	Changed  KeyFilter // the keys of the changes on earlier pages
	Expiring bool      // values with a TTL count as changes too
}

// KeyFilter is a Bloom filter of keys, with one hash function. The zero KeyFilter is empty.
type KeyFilter []byte

// Add adds a key. A zero filter first gets a default size.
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
