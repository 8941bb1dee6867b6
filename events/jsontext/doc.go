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
// The package maps no structs and reads no streams. Code that runs rarely uses encoding/json. For the head of a
// request, that takes 14 times as long and 11 allocations instead of none (BenchmarkScanner), and it needs a buffering
// decoder to find the end of an object.
package jsontext
