// Package jsontext scans and escapes the JSON of messages and journal lines, which every request pays for.
//
// A [Scanner] reads the values at the front of a buffer without copying, and reports where they end, because raw bytes
// follow the head of a message. It accepts RFC 8259, but is stricter so that two different keys never become equal:
// invalid UTF-8 and lone surrogates are rejected rather than replaced, and integers have 64 bits and no fraction. The
// caller must reject duplicate and unknown fields.
//
// [AppendString] writes any UTF-8. [AppendReadable] writes only text that is readable on one line, and [CutReadable]
// reads it back as fast as a search for the closing quote; a checksum must protect those bytes.
//
// The package maps no structs and reads no streams. Code that runs rarely uses the standard library. With its
// encoding/json/jsontext in place of this package, encoding and decoding a request takes 1.5 times as long, and an
// answer 1.8 times, with two allocations.
package jsontext
