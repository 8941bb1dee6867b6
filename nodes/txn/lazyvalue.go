package txn

import "dht/events/collection"

// SetLazyValue replaces the value that the last request has written to key by a collection that is not encoded yet. It
// is encoded only when a request or the commit needs the bytes, so that a series of changes does not encode it each
// time.
func (v *View) SetLazyValue(key []byte, s *collection.LazyValue) error {
	e := v.entries[string(key)]
	growth := s.Size() - e.size
	e.lazy = s
	e.size = s.Size()
	return v.memory.add(0, growth)
}

// LazyValue returns the value of key if that was set by [View.SetLazyValue], and otherwise nil.
func (v *View) LazyValue(key []byte) *collection.LazyValue {
	if e := v.entries[string(key)]; e != nil && v.Err() == nil {
		return e.lazy
	}
	return nil
}

// encode brings record.Value up to date with the lazy value, if there is one.
func (e *entry) encode() {
	if e.lazy != nil {
		e.record.Value = e.lazy.Value()
	}
}
