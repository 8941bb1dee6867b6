package txn

import "dht/events/collection"

// SetSnapshot replaces the value that the last request has written to key. The snapshot is encoded when a request or
// the commit needs the value.
func (v *View) SetSnapshot(key []byte, s *collection.Snapshot) error {
	e := v.entries[string(key)]
	growth := s.Size() - e.size
	e.snapshot = s
	e.size = s.Size()
	return v.memory.add(0, growth)
}

// Snapshot returns the value of key if that was set by [View.SetSnapshot], and otherwise nil.
func (v *View) Snapshot(key []byte) *collection.Snapshot {
	if e := v.entries[string(key)]; e != nil && v.Err() == nil {
		return e.snapshot
	}
	return nil
}

// encode makes the value of the record valid.
func (e *entry) encode() {
	if e.snapshot != nil {
		e.record.Value = e.snapshot.Value()
	}
}
