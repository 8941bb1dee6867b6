package events

import (
	"fmt"
	"time"
)

// Op names an operation that nodes answer.
type Op string

const (
	OpPut    Op = "put"
	OpGet    Op = "get"
	OpDelete Op = "delete"
	OpKeys   Op = "keys"
	OpInfo   Op = "info"
	OpUpdate Op = "update" // a write that depends on what stands, see [Update]
	OpApply  Op = "apply"  // one node is to put the cluster map in Value to the vote; without a value: Map has won; or see [ConfirmLoss]
	OpWatch  Op = "watch"  // like info; and for the next [WatchFor] the node publishes each answer that it gives

	// What only nodes ask of nodes, see [PeerOps].

	OpPrepare Op = "prepare" // promise to store nothing older than Version, and say what is recorded
	OpAccept  Op = "accept"  // store exactly this record, unless something newer was promised or stands
	OpRecords Op = "records" // the heads of what is recorded of keys that the asker owns
	OpDigest  Op = "digest"  // do these nodes hold the same in a range of keys?
)

// Ops returns every operation a node listens for.
func Ops() []Op { return []Op{OpPut, OpGet, OpDelete, OpUpdate, OpKeys, OpInfo, OpWatch} }

// PeerOps returns what nodes ask of each other to keep copies alike, and nobody else may ask.
func PeerOps() []Op { return []Op{OpPrepare, OpAccept, OpRecords, OpDigest} }

// Peer reports whether only nodes may ask for op.
func (op Op) Peer() bool {
	return op == OpPrepare || op == OpAccept || op == OpRecords || op == OpDigest
}

// Lists reports whether one request for op has many answers, the last of which says who
// gives them.
func (op Op) Lists() bool { return op == OpKeys || op == OpRecords }

// Writes reports whether op changes what is stored.
func (op Op) Writes() bool { return op == OpPut || op == OpDelete || op == OpUpdate }

func (op Op) valid() bool {
	switch op {
	case OpPut, OpGet, OpDelete, OpUpdate, OpKeys, OpInfo, OpWatch:
		return true
	}
	return false
}

// Status is what one node answers to one entry.
type Status string

const (
	StatusStored     Status = "stored"     // put: durable on this owner
	StatusSuperseded Status = "superseded" // put, delete: a newer version stands; it is given
	StatusNotStored  Status = "not-stored" // this node is no owner; the reason is given
	StatusFound      Status = "found"      // get: here is the value
	StatusAbsent     Status = "absent"     // get, delete: nothing was here
	StatusDeleted    Status = "deleted"    // get: a tombstone stands; delete: done
	StatusLeft       Status = "left"       // put, delete, update: this owner leaves it to the coordinator, which is named
	StatusUnchanged  Status = "unchanged"  // update: its condition did not hold; nothing was done
	StatusCorrupt    Status = "corrupt"    // get: damage on disk hides the value
	StatusStaleMap   Status = "stale-map"  // the sender believes in another cluster map
	StatusBusy       Status = "busy"       // too much in flight; nothing was done
	StatusReadOnly   Status = "readonly"   // the disk takes no writes; nothing was done
	StatusError      Status = "error"      // see the answer's code and error text
	StatusListed     Status = "listed"     // never on the wire: the word under which listings are counted
	StatusSilent     Status = "silent"     // never on the wire: a client's word for no answer
)

// known lets the decoder return statuses without allocating.
func knownStatus(b []byte) Status {
	switch string(b) {
	case "stored":
		return StatusStored
	case "superseded":
		return StatusSuperseded
	case "not-stored":
		return StatusNotStored
	case "found":
		return StatusFound
	case "absent":
		return StatusAbsent
	case "deleted":
		return StatusDeleted
	case "left":
		return StatusLeft
	}
	return Status(b)
}

// Level says how many owners must agree before a request counts, where keys have
// several copies. A write at quorum or all is seen by every get at quorum or all
// that begins behind it.
type Level string

const (
	// LevelOne wants one owner. A write is done when its coordinator has it, and comes
	// to the others afterwards: it is lost with that node's disk until then, and of two
	// that meet the last version wins. A get takes the first answer, which may be old.
	LevelOne Level = "one"
	// LevelQuorum wants more than half of the owners. It is the default.
	LevelQuorum Level = "quorum"
	// LevelAll wants every owner: with one of them down no write succeeds.
	LevelAll Level = "all"
)

// ParseLevel reads the word for a level. Any other is [ErrBadRequest].
func ParseLevel(word string) (Level, error) {
	switch l := Level(word); l {
	case LevelOne, LevelQuorum, LevelAll:
		return l, nil
	}
	return "", fmt.Errorf("%w: level %q is not one, quorum or all", ErrBadRequest, clip([]byte(word)))
}

const (
	// WatchFor is how long a node goes on publishing its answers after an
	// [OpWatch]: whoever watches asks again in time, and nobody need take it back.
	WatchFor = 5 * time.Second
	// WatchRate is how many answers a second a node publishes, unless the request's
	// Limit says how many. The others are counted, and published as lost: watching
	// must not cost a busy node its throughput.
	WatchRate = 1000
)

// MaxKey is the longest key, in bytes. The shortest is one byte.
const MaxKey = 1024

// MaxValue is the longest value, in bytes: with the longest head it still fits a
// NATS message of 1 MiB.
const MaxValue = 1<<20 - 8<<10
