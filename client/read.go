package client

import (
	"io"
	"iter"

	"dht/client/internal/importer"
)

// ReadOptions configure [Read].
type ReadOptions struct {
	// Key names a field or column. If it is set, each object or row becomes one item with the key in that field, a
	// string or a number. The value is the object as it is written, or the row as an object of strings.
	Key string
	// Flatten makes an item of each value in nested objects and arrays, with a key such as db/host or servers/0.
	// With Key, these keys begin with the object's key.
	Flatten bool
	// AllowIncomplete accepts a dump that ends with an [IncompleteDump].
	AllowIncomplete bool
	// Warn, if set, is told about each part of the text that is skipped.
	Warn func(message string)
}

// IncompleteDump is the last line of a dump that failed. [Read] reports it as an error. Releases that do not know the
// line refuse it too, because it contains a boolean.
type IncompleteDump struct {
	Incomplete bool   `json:"dht_dump_incomplete"` // always true
	Error      string `json:"error"`
}

// Read yields the items of a text, whose format it detects:
//
//   - what [Client.Dump] yields: JSON objects with a key or key64, and only the fields of an [Item];
//   - dictionaries: other JSON objects, whose numbers and booleans are taken as they are written;
//   - the same in YAML;
//   - tables (CSV) with the columns key and value, and optionally ttl or expires;
//   - .env files;
//   - the exports of Consul, etcd and redis-dump.
//
// Objects follow each other, or are the elements of an array. Nothing is yielded of an object that is none of these,
// nor of records: dictionaries that have a name of the one before. Errors name the line and are
// [events.ErrBadRequest].
func Read(r io.Reader, o ReadOptions) iter.Seq2[Item, error] {
	return func(yield func(Item, error) bool) {
		for item, err := range importer.Read(r, importer.Options(o)) {
			if !yield(importedItem(&item), err) {
				return
			}
		}
	}
}

// ReadItems is [Read] without options.
func ReadItems(r io.Reader) iter.Seq2[Item, error] { return Read(r, ReadOptions{}) }

// ReadObjects is [Read] with name as [ReadOptions.Key].
func ReadObjects(r io.Reader, name string) iter.Seq2[Item, error] {
	return Read(r, ReadOptions{Key: name})
}
