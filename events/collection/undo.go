package collection

import "slices"

// Savepoint marks the state to which [Collection.UndoPuts] returns.
func (c *Collection) Savepoint() {
	c.undoable = true
	c.undo = c.undo[:0]
}

// logUndo records how to revert a Put that is about to be made.
func (c *Collection) logUndo(name []byte) {
	if c.undoable {
		old, found := c.Get(name)
		old.Name = name
		c.undo = append(c.undo, change{Element: old, removes: !found})
	}
}

// UndoPuts returns to the last savepoint, which is much cheaper than decoding that state again. It also sets
// [Collection.Writes] back, so the caller must discard every [LazyValue] that was made since the savepoint.
//
// UndoPuts does nothing after a removal, or after too many changes. The caller can tell, because Writes then keeps its
// value.
func (c *Collection) UndoPuts() {
	if !c.undoable {
		return
	}

	// The calls below must not be logged for undoing themselves.
	c.undoable = false
	// Each logged Put has added one to c.writes, so this is the count at the savepoint.
	writes := c.writes - len(c.undo)

	var added [][]byte
	for _, old := range slices.Backward(c.undo) {
		if old.removes {
			added = append(added, old.Name)
		} else {
			c.Put(old.Element)
		}
	}
	c.Remove(added...)
	c.writes = writes
}
