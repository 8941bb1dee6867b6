package events

import "fmt"

// Update says what an [OpUpdate] makes of the record that stands. An update is
// one atomic step: at the key's only owner, or of its coordinator where there are
// several copies. Where owners keep a key each by itself ([EveryMatch]) they refuse
// it with the reason. It is stamped as it is decided, and so cannot come too late
// or be superseded.
//
// At one copy the same update sent twice is done twice. An answer of absent that
// names nodes to ask did nothing: one of them may know something newer, from an
// earlier map. Whoever asked lets the owner install the newest that they know, and
// then repeats the update as AlsoAsked.
type Update string

const (
	UpdateSet    Update = "set"    // the value becomes Value
	UpdateAdd    Update = "add"    // the value, a decimal number (absent: 0), grows by Value; the answer gives the sum
	UpdateAppend Update = "append" // Value is added at the end; the answer's Bytes is the length
	UpdateTouch  Update = "touch"  // the value stays, Expires changes
	UpdateDelete Update = "delete" // the key is deleted
	// UpdateRename moves what is under Key to Other, expiry included; both must have the
	// same owners. At several copies it is no single step: others may find both meanwhile.
	UpdateRename Update = "rename"

	// UpdateRead changes nothing: it is a get that comes behind the writes before it,
	// and is answered as one when these are durable. It may stand in a put or delete
	// as well; Head and Limit count for the entry.
	UpdateRead Update = "read"
	// UpdateInstall makes exactly this record, Version included, stand, unless a newer
	// one does. One that has expired is as good as a tombstone.
	UpdateInstall Update = "adopt"
	// UpdateStep does all that Value says, or nothing: a message of updates, which set or delete a key, or read it to
	// check what stands. One node must be the only owner of all their keys. It is what nodes ask of each other.
	UpdateStep Update = "step"
)

// MaxStep is how many bytes the updates of an [UpdateStep] may have.
const MaxStep = 8 << 20

// CheckValue refuses a request whose value is too long.
func (r *Request) CheckValue() error {
	most := MaxValue
	if r.Update == UpdateStep {
		most = MaxStep
	}
	if len(r.Value) > most {
		return fmt.Errorf("%w: a value is at most %d bytes long, this one %d", ErrTooLarge, most, len(r.Value))
	}
	return nil
}

// Unwritten is older than the version of any write. As [Request.Since] it lets every tombstone count.
func Unwritten() Version { return newVersion(0, 0) }

// Condition says what must hold of the record for an update to be done. It is
// checked in the same step.
type Condition string

const (
	IfAbsent   Condition = "absent"
	IfPresent  Condition = "present"
	IfExpiring Condition = "expiring" // it has an expiry
	IfLasting  Condition = "lasting"  // it has none
	IfLater    Condition = "later"    // Expires is later than what stands; never is the latest
	IfSooner   Condition = "sooner"   // Expires is sooner than what stands
	// IfExpiringSooner is IfExpiring and IfSooner.
	IfExpiringSooner Condition = "expiring-sooner"
	IfVersion        Condition = "version" // what stands has the version that the request gives as Before
)
