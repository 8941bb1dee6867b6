package command

import (
	"bytes"
	"slices"

	"dht/events/collection"
)

// maxCodecBytes limits how many bytes of collections one transaction may decode and encode. A transaction that exceeds
// it is aborted, so that it cannot occupy its keys for long.
const maxCodecBytes = 1 << 30

// Codec is a cache for the collections of one attempt of a transaction. A collection is stored as one JSON value, so
// without a cache each of a thousand ZADDs would decode and encode the whole set. Codec avoids both steps:
//
//   - It remembers the last collection that it has decoded, because consecutive commands tend to use the same key.
//   - A write leaves a [collection.LazyValue], which is encoded only when its bytes are needed.
//
// Commands change a decoded collection in place, so each use checks that it still matches its value. The check compares
// [collection.Collection.Writes], which grows with each change. The zero value is ready to use.
type Codec struct {
	Bytes int // decoded and encoded so far; see maxCodecBytes

	lastRead    decodedValue
	lastWritten *collection.LazyValue
	kept        []string               // the keys that may stay decoded
	edited      *collection.Collection // the last one that was opened since Savepoint
}

// decodedValue is a stored value, and the collection that was decoded from it.
type decodedValue struct {
	value      []byte
	collection *collection.Collection
	writes     int // of the collection at that time
}

// matches reports whether the collection is what decoding value would return.
func (d *decodedValue) matches(value []byte) bool {
	return d.collection != nil && d.collection.Writes() == d.writes && bytes.Equal(value, d.value)
}

// Savepoint marks the state to which [Codec.Rollback] returns. The caller takes a savepoint of the transaction at the
// same time.
func (c *Codec) Savepoint() { c.edited = nil }

// Rollback undoes the changes to the last opened collection, after the transaction has been rolled back. It is only an
// optimization, which spares the next command from decoding that collection again. Other changed collections need no
// undo: they no longer match their values, and so are not reused.
func (c *Codec) Rollback() {
	if c.edited != nil {
		c.edited.UndoPuts()
	}
	c.lastWritten = nil
}

// decode is like [collection.Decode], but uses the cache.
func (c *Codec) decode(value []byte) (*collection.Collection, bool) {
	if c.lastRead.matches(value) {
		return c.lastRead.collection, true
	}
	if c.lastWritten != nil && c.lastWritten.HasValue(value) {
		return c.reopen(c.lastWritten), true
	}

	c.Bytes += len(value)
	decoded, ok := collection.Decode(value)
	if ok {
		c.lastRead = decodedValue{value: value, collection: decoded, writes: decoded.Writes()}
	}
	return decoded, ok
}

// reopen returns the collection of a lazy value. If a later command has changed that collection in place, the lazy
// value's own state has to be decoded again, which counts in Bytes.
func (c *Codec) reopen(s *collection.LazyValue) *collection.Collection {
	if !s.IsCurrent() {
		c.Bytes += s.Size()
	}
	return s.Collection()
}

// lazyValue returns the new state of a collection, which is not encoded yet. Its size is added to Bytes anyway, because
// any later command may cause it to be encoded.
func (c *Codec) lazyValue(opened openCollection) *collection.LazyValue {
	// The encoded size is estimated as the old one, plus this many bytes for new elements.
	const expectedGrowth = 128
	c.lastWritten = opened.LazyValue(opened.oldSize + expectedGrowth)
	c.Bytes += c.lastWritten.Size()
	return c.lastWritten
}

// maxKeptDecoded limits how many collections a transaction keeps decoded. A decoded collection takes several times the
// memory of its encoding.
const maxKeptDecoded = 8

// keepDecoded reports whether the collection at key may stay decoded. That is granted to the first maxKeptDecoded keys.
func (c *Codec) keepDecoded(key []byte) bool {
	if slices.Contains(c.kept, string(key)) {
		return true
	}
	if len(c.kept) == maxKeptDecoded {
		return false
	}
	c.kept = append(c.kept, string(key))
	return true
}

// open prepares a collection of the given stored size for changes.
func (c *Codec) open(found *collection.Collection, key []byte, size int) openCollection {
	if c.edited != found {
		c.edited = found
		found.Savepoint()
	}
	return openCollection{Collection: found, key: key, oldSize: size, oldLen: found.Len(), oldWrites: found.Writes()}
}
