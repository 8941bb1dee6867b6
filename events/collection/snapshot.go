package collection

import "bytes"

// Snapshot is the state of a collection at one moment. It knows its encoded size, but is encoded only on demand, so
// that a series of small writes takes linear time. If the collection has changed since, the snapshot rebuilds its
// state from a log. It is not safe for concurrent use.
type Snapshot struct {
	of     *Collection
	writes int // of.writes at that moment
	log    changeLog
	value  []byte // nil until it is encoded
}

// changeLog is an encoded collection, and the changes since.
type changeLog struct {
	base    []byte
	changes []change
	size    int // encoded, after the changes
	memory  int // held by the changes
}

type change struct {
	Element
	removes bool
}

const (
	changeOverhead = 64 // bytes
	maxLogMemory   = MaxSize
)

// logChange records a change that is about to be made.
func (c *Collection) logChange(next change) {
	if c.log == nil {
		return
	}
	old, exists := c.Get(next.Name)
	if next.removes && !exists {
		return
	}

	var buf [128]byte
	if exists {
		c.log.size -= len(c.appendElement(buf[:0], old)) + len(",")
	}
	if !next.removes {
		c.log.size += len(c.appendElement(buf[:0], next.Element)) + len(",")
	}

	c.log.changes = append(c.log.changes, next)
	c.log.memory += changeOverhead + len(next.Name) + len(next.Value)
	if c.log.memory > maxLogMemory {
		c.log = nil
		c.undoable = false // bounds the memory of that log too
	}
}

// Snapshot returns the current state of c, which must not be empty. sizeHint estimates its encoded size.
func (c *Collection) Snapshot(sizeHint int) *Snapshot {
	s := &Snapshot{of: c, writes: c.writes}
	if c.log == nil {
		s.value = c.Append(make([]byte, 0, sizeHint))
		c.log = &changeLog{base: s.value, size: len(s.value)}
	}
	s.log = *c.log
	return s
}

// Size returns the length of [Snapshot.Value].
func (s *Snapshot) Size() int { return s.log.size }

// Value returns the stored form. It must not be modified.
func (s *Snapshot) Value() []byte {
	if s.value == nil {
		s.value = s.Collection().Append(make([]byte, 0, s.Size()))
	}
	return s.value
}

// HasValue reports whether s has been encoded, with the given result.
func (s *Snapshot) HasValue(value []byte) bool { return s.value != nil && bytes.Equal(s.value, value) }

// IsCurrent reports whether [Snapshot.Collection] has nothing to rebuild.
func (s *Snapshot) IsCurrent() bool { return s.of.writes == s.writes }

// Collection returns a collection in the state of s. Changing it does not affect s.
func (s *Snapshot) Collection() *Collection {
	if s.IsCurrent() {
		return s.of
	}

	c, _ := Decode(s.log.base)
	var removed [][]byte // consecutive removals share one pass
	for _, next := range s.log.changes {
		if next.removes {
			removed = append(removed, next.Name)
			continue
		}
		c.Remove(removed...)
		removed = nil
		c.Put(next.Element)
	}
	c.Remove(removed...)

	*s = *c.Snapshot(s.Size())
	return c
}
