package collection

import "bytes"

// LazyValue is the state of a collection at one moment. It knows its encoded size, but is encoded only on demand, so
// that a series of small writes takes linear time. If the collection has changed since, the lazy value rebuilds its
// state from a log. It is not safe for concurrent use.
type LazyValue struct {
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

// change puts an element, or removes the one with that name.
type change struct {
	Element
	removes bool
}

const (
	changeOverhead = 64 // estimated bytes of a logged change besides its name and value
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
	// If the log has grown too large, the collection drops it. Existing lazy values keep their own copies of the log.
	// The next lazy value is encoded at once, and begins a new log.
	if c.log.memory > maxLogMemory {
		c.log = nil
		c.undoable = false // bounds the memory of the undo log too
	}
}

// LazyValue returns the current state of c, which must not be empty. sizeHint estimates its encoded size.
func (c *Collection) LazyValue(sizeHint int) *LazyValue {
	v := &LazyValue{of: c, writes: c.writes}
	if c.log == nil {
		v.value = c.Append(make([]byte, 0, sizeHint))
		c.log = &changeLog{base: v.value, size: len(v.value)}
	}
	v.log = *c.log
	return v
}

// Size returns the length of [LazyValue.Value].
func (v *LazyValue) Size() int { return v.log.size }

// Value returns the encoded collection, which must not be modified.
func (v *LazyValue) Value() []byte {
	if v.value == nil {
		v.value = v.Collection().Append(make([]byte, 0, v.Size()))
	}
	return v.value
}

// HasValue reports whether v has been encoded, with the given result.
func (v *LazyValue) HasValue(value []byte) bool { return v.value != nil && bytes.Equal(v.value, value) }

// IsCurrent reports whether the collection is unchanged since v was taken, so that nothing has to be rebuilt.
func (v *LazyValue) IsCurrent() bool { return v.of.writes == v.writes }

// Collection returns a collection in the state of v. That is the original one if it has not changed since, and
// otherwise one that is rebuilt from the log. The caller may change it: v then rebuilds its own state when needed.
func (v *LazyValue) Collection() *Collection {
	if v.IsCurrent() {
		return v.of
	}

	c, _ := Decode(v.log.base)
	var removed [][]byte // consecutive removals share one pass
	for _, next := range v.log.changes {
		if next.removes {
			removed = append(removed, next.Name)
			continue
		}
		c.Remove(removed...)
		removed = nil
		c.Put(next.Element)
	}
	c.Remove(removed...)

	// Make v current again, so that a second call rebuilds nothing.
	*v = *c.LazyValue(v.Size())
	return c
}
