// Package index is the in-memory index of a journal. It supports lookups by key and ordered listings.
//
// An [Index] holds each key's version, expiry time, tombstone flag and place in the log, and caches values up to a
// limit. Entries live in memory that the garbage collector does not scan, and are addressed by [Ref].
//
// The package does no I/O and no locking; package store guards it. It compares versions only in [Index.Replay].
//
// Read index.go first, which states the invariants, and then entry.go.
package index
