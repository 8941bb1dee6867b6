package segment

import (
	"bytes"
	"io"
)

// This file recognizes a torn write, which is what a crash leaves of an unfinished write. A segment's file is extended
// with blanks, its padding, before lines are written there. A disk may store the sectors of one write in any order. So
// after a crash, each sector has either the new bytes, or still padding or zeros.

// Sector is the smallest unit that a disk writes atomically.
const Sector = 512

// padding holds the bytes of padding and of unwritten sectors. Neither occurs in a valid line.
const padding = "\x00" + string(blank)

// Holed reports whether the line raw, read at off, looks like a torn write. That is so if it has a hole: a run of
// padding or zeros that ends at a sector boundary, and begins at another one or at the start of the line. Other damage,
// such as a flipped bit, does not match.
func Holed(raw []byte, off int64) bool {
	for i := 0; i < len(raw); {
		hole := bytes.IndexAny(raw[i:], padding)
		if hole < 0 {
			return false
		}

		start := i + hole
		end := len(raw) - len(bytes.TrimLeft(raw[start:], padding))

		// A line may begin in the middle of a sector, so a hole at its start need not be aligned.
		if (start == 0 || (off+int64(start))%Sector == 0) && (off+int64(end))%Sector == 0 {
			return true
		}
		i = end
	}
	return false
}

// Tail classifies the bytes after a segment's last newline.
type Tail int

const (
	TailEmpty Tail = iota // nothing, or padding
	TailGood              // a good line that lacks its newline
	TailTorn              // what a crash left of a line
)

// ReadTail classifies the bytes after the last newline, and returns the length of a valid line among them. It recovers
// a line whose newline alone is damaged.
func ReadTail(raw []byte, l *Line) (Tail, int) {
	raw = bytes.TrimRight(raw, padding)
	if len(raw) == 0 {
		return TailEmpty, 0
	}
	if Parse(raw, l) == nil {
		return TailGood, len(raw)
	}
	if Parse(raw[:len(raw)-1], l) == nil {
		return TailGood, len(raw) - 1
	}
	return TailTorn, 0
}

// SyncedAfter reports whether a later valid line proves that data beyond off was durable. If so, a bad line at off is
// damage, and not a torn write.
func SyncedAfter(f io.ReaderAt, off, size int64) (synced bool, err error) {
	err = ScanLines(f, off, size, func(_ int64, raw []byte, ended bool) error {
		var l Line
		// Synced is the offset up to which the file was durable when l was written. A seal is the line that ends a
		// segment, and it is written only after all other lines are durable.
		if ended && Parse(raw, &l) == nil && (l.Synced > off || l.Kind == KindSeal) {
			synced = true
			return ErrStop
		}
		return nil
	})
	return synced, err
}
