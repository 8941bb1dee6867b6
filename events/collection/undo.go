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

// UndoPuts returns to the last savepoint, which is much cheaper than decoding that state again. It also restores
// [Collection.Writes], so the caller must drop later lazy values. It may leave c as it is, which Writes then shows:
// after a removal, or after too many changes.
func (c *Collection) UndoPuts() {
	if !c.undoable {
		return
	}

	// The calls below must not be logged for undoing themselves.
	c.undoable = false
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
