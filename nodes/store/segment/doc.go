// Package segment implements one file of a journal: its lines, and how they are appended, sealed, read, and checked
// after a crash.
//
// A [Line] is a record, a dropped key, or metadata of the segment; see docs/reference/data-format.md. [Parse] accepts
// exactly what [Line.AppendTo] writes. One goroutine appends to a [Segment], and any may read it.
//
// The package does not know the other segments, or which records are current: package store and its index do. It opens
// no file, but is given a [File]. Read line.go first, and then segment.go.
package segment
