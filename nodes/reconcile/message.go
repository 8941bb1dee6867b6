package reconcile

import (
	"slices"

	"dht/events"
)

// Kind is what a [Request] asks for.
type Kind uint8

// The kinds of request.
const (
	Summarize Kind = iota + 1 // return the summary of a range
	List                      // return the records of a range
	Get                       // return the records of the keys in Entries, in that order and without the keys
	Put                       // store Entries, and return the state of each
)

// Delay says which long values the responder leaves out of its reply. The coordinator of a recent write may still be
// delivering its value to the requester, and repair would then send it a second time.
type Delay uint8

// The policies for long values.
const (
	// DelayNone leaves out nothing.
	DelayNone Delay = iota
	// DelayInFlight leaves out the values that the responder may be delivering itself: the recent ones, while it has a
	// long message in flight to the requester.
	DelayInFlight
	// DelayRecent also leaves out the values that are so recent that a third node may still be delivering them.
	DelayRecent
)

// MaxEntries is the largest number of entries in a request or reply.
const MaxEntries = 4096

// Request is what one node's repair, the requester, sends to another node, the responder. A field whose comment names
// kinds is used only by those.
type Request struct {
	Kind   Kind
	IfFree bool  // the responder declines if it is still fetching the records that it lacks
	Values bool  // List, Get: include the values
	Delay  Delay // List, Get
	Bytes  int   // List, Get: limit of the reply, which has one entry in any case

	// Summarize and List select the records in (After, UpTo] that both nodes own. A nil UpTo means no upper bound.
	After, UpTo []byte
	Misplaced   bool     // also select the records that only the requester owns
	Places      []uint32 // List: if not empty, select only keys whose hash, [events.ScanPlace], is in this sorted list
	Scan        int      // stop after scanning so many records; 0 leaves that to the responder

	Cells int // Summarize: size of the sketch
	// Summarize also estimates how many records the requester lacks: [Summary.Recent] counts those that are newer than
	// Since. Counted holds the map indices of the nodes that have given their estimate already. The records that those
	// nodes own are left out, so that each record is counted once.
	Since   events.Version
	Counted []uint32

	Entries []Entry
}

// Selects reports whether Places selects key.
func (r *Request) Selects(key []byte) bool {
	if len(r.Places) == 0 {
		return true
	}
	_, found := slices.BinarySearch(r.Places, events.ScanPlace(key))
	return found
}

// IsCounted reports whether Counted has one of a key's owners.
func (r *Request) IsCounted(owners []int) bool {
	return slices.ContainsFunc(owners, func(owner int) bool { return slices.Contains(r.Counted, uint32(owner)) })
}

// Reply answers a [Request].
type Reply struct {
	Declined bool // nothing was done: try again later
	Busy     bool // the responder is serving clients, so the requester should pace itself

	// More reports that Summarize or List has stopped before UpTo, after the key End.
	More    bool
	End     []byte
	Scanned int // records that Summarize has looked at

	Summary Summary
	Entries []Entry // those of Get may be fewer than were requested
}

// Entry is a record, or what became of one. Its version is zero if the key is absent.
type Entry struct {
	events.Record
	State State
}

// State is the outcome of reading or storing one record.
type State uint8

// The states of an entry.
const (
	OK         State = iota // it was read, or stored
	Unchanged               // it was not stored, because the node has the same or a newer record
	Superseded              // it was not stored, because the node has accepted or promised a newer ballot
	Skipped                 // it is damaged, or too large for the link
	Delayed                 // see [Delay]
	Long                    // its value alone exceeds [Request.Bytes]
)

// Size is about how many bytes a record with such a key and value takes in a message.
func Size(key, value int) int { return key + value + len(events.Version{}) + 6 }

// Fit returns how many entries fit into a message of the given size. That is at least one, if there are any.
func Fit(entries []Entry, bytes int) int {
	for i := range entries {
		bytes -= Size(len(entries[i].Key), len(entries[i].Value))
		outOfSpace := i > 0 && bytes < 0
		if i == MaxEntries || outOfSpace {
			return i
		}
	}
	return len(entries)
}

// EntryOf returns the entry for an owner's answer to a get.
func EntryOf(key []byte, a *events.Answer) Entry {
	e := Entry{Key: key}
	switch {
	case a.Code != "":
		e.State = Skipped
	case a.Status == events.StatusFound, a.Status == events.StatusDeleted:
		e.Record = a.Record()
		e.Key = key
	}
	return e
}

// StateOf returns the state for an owner's answer to one of the requests from [Writes].
func StateOf(a *events.Answer) State {
	switch {
	case a.Code != "", a.Status == events.StatusNotStored:
		return Skipped
	case a.Status == events.StatusStored:
		return OK
	case a.Status == events.StatusSuperseded:
		return Superseded
	}
	return Unchanged
}

// Writes returns the requests that store entries at an owner with their versions. At several copies those are the
// accepts of Paxos. Otherwise keys have no coordinator, and each is an [events.UpdateInstall].
func Writes(entries []Entry, copies events.Copies) (events.Op, []events.Request) {
	reqs := make([]events.Request, len(entries))
	for i := range entries {
		e := &entries[i]
		r := &reqs[i]
		r.Key = e.Key
		r.Value = e.Value
		r.Version = e.Version
		r.Written = e.Written
		r.Expires = e.Expires

		if copies > 1 {
			r.Deleted = e.Deleted
			r.Cause = events.CauseCopy
			continue
		}

		r.Update = events.UpdateInstall
		r.Raw = true
		if e.Deleted {
			r.Expires = 1 // an expired record is a tombstone of its version
		}
	}

	if copies > 1 {
		return events.OpAccept, reqs
	}
	return events.OpUpdate, reqs
}

// Fails reports whether an answer is a temporary refusal, which fails the whole repair request so that it is tried
// again later. A record that is damaged or too large would be refused every time, so it is skipped instead.
func Fails(a events.Answer) bool {
	return a.Code != "" && a.Code != events.ErrCorrupt && a.Code != events.ErrTooLarge
}
