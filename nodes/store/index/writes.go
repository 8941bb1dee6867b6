package index

import "dht/events"

// writing returns [events.Record.Writing] for the entry at r.
func (x *Index) writing(r Ref, e entry) events.Version {
	if e.has(flagWritten) {
		return x.writes[r]
	}
	return e.version()
}

func (x *Index) forgetWrite(r Ref, e entry) {
	if e.has(flagWritten) {
		delete(x.writes, r)
	}
}
