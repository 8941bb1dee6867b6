package index

import "dht/events"

// writing returns [events.Record.Writing] for the entry at r: the version of the write that has produced its value.
// That differs from the entry's own version only for the few records in Index.writes.
func (x *Index) writing(r Ref, e entry) events.Version {
	if e.has(flagWritten) {
		return x.writes[r]
	}
	return e.version()
}

// forgetWrite removes the entry at r from Index.writes. It leaves the entry's flag to the caller.
func (x *Index) forgetWrite(r Ref, e entry) {
	if e.has(flagWritten) {
		delete(x.writes, r)
	}
}
