package events

import "fmt"

// Update is the kind of an [OpUpdate]. An update is executed atomically by the key's only owner or, at several copies,
// by its coordinator. Independent owners ([EveryMatch]) refuse it. It gets its version when it is executed, so that
// version cannot be too old or superseded.
//
// At one copy, an update that is sent twice is applied twice. An absent answer with [Answer.AlsoAsk] means that
// nothing was done, because those nodes may hold a newer record from an earlier map. The sender then installs the
// newest record on the owner, and repeats the update with AlsoAsked set.
type Update string

const (
	UpdateSet    Update = "set"    // the value becomes Value
	UpdateAdd    Update = "add"    // the value, a decimal number (absent: 0), grows by Value; the answer gives the sum
	UpdateAppend Update = "append" // Value is added at the end; the answer's Bytes is the length
	UpdateTouch  Update = "touch"  // the value stays, Expires changes
	UpdateDelete Update = "delete" // the key is deleted
	// UpdateRename moves the value and expiry time of Key to Other. Both keys must have the same owners. At several
	// copies it is a transaction. At [LevelOne], or with values too large for one, readers may briefly see both keys.
	UpdateRename Update = "rename"

	// UpdateRead is a get that is ordered after the preceding writes, and answered when they are durable. It is also
	// allowed in a put or delete message. Head and Limit apply per entry.
	UpdateRead Update = "read"
	// UpdateCheck only tests its condition. It is valid only in an [OpCommit].
	UpdateCheck Update = "check"
	// UpdateLog adds Value as the next entry of the log whose counter is Key; see package eventlog. It is valid only in
	// an [OpCommit].
	UpdateLog Update = "log"
	// UpdateInstall stores exactly this record, including its Version, unless a newer one exists. An expired record
	// acts as a tombstone.
	UpdateInstall Update = "adopt"
	// UpdateStep executes a transaction. Value is a message of updates that set, delete or check keys, all of which
	// must have the same single owner. Only nodes send it.
	UpdateStep Update = "step"
	// UpdateCommit carries the message of an [OpCommit] in Value, so that a commit can take the routes of any other
	// write. Its author and cutoff apply to all entries, and Key only selects the node. It needs [Request.Outcome], and
	// must be the only entry of its message.
	UpdateCommit Update = "commit"
)

// MaxStep is the maximum size of an [UpdateStep] or an [UpdateCommit] in bytes.
const MaxStep = 8 << 20

// CheckValue refuses a request whose value is too long.
func (r *Request) CheckValue() error {
	limit := MaxValue
	if r.Update == UpdateStep || r.Update == UpdateCommit {
		limit = MaxStep
	}
	if len(r.Value) > limit {
		return fmt.Errorf("%w: a value is at most %d bytes long, this one %d", ErrTooLarge, limit, len(r.Value))
	}
	return nil
}

// CarriesCommit reports whether a message is one valid [UpdateCommit].
func CarriesCommit(reqs []Request) bool {
	return len(reqs) == 1 && reqs[0].Update == UpdateCommit && reqs[0].Outcome
}

// Unwritten returns a version older than that of any write. As [Request.Since], it matches every tombstone.
func Unwritten() Version { return newVersion(0, 0) }

// Condition is a precondition on the current record. It is checked atomically with the update.
type Condition string

const (
	IfAbsent   Condition = "absent"
	IfPresent  Condition = "present"
	IfExpiring Condition = "expiring" // it has an expiry
	IfLasting  Condition = "lasting"  // it has none
	IfLater    Condition = "later"    // Expires is later than the current expiry time; having none counts as latest
	IfSooner   Condition = "sooner"   // Expires is earlier than the current expiry time
	// IfExpiringSooner is IfExpiring and IfSooner.
	IfExpiringSooner Condition = "expiring-sooner"
	IfVersion        Condition = "version" // the current version equals [Request.Before]
)
