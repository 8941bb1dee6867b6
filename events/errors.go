package events

import "errors"

// Code is an error condition with a stable word: the word crosses the wire in
// an answer's "code" and in `--json` errors, and comes back as the same
// sentinel, so that errors.Is works on both sides. Codes are only ever added. What
// each is called elsewhere says the table in codes.go.
type Code string

const (
	ErrNotFound     Code = "not-found"     // the owners said that nothing is there
	ErrRefused      Code = "refused"       // not allowed, or a condition did not hold; see [Refusal]
	ErrSuperseded   Code = "superseded"    // a newer version stands
	ErrOwnerOffline Code = "owner-offline" // a read whose owner is silent
	ErrUnknown      Code = "unknown"       // a write whose owner is silent: it may have been applied
	ErrUnreachable  Code = "unreachable"   // no node, or no server, answers at all
	ErrCorrupt      Code = "corrupt"       // damage on disk hides the value
	ErrBadRequest   Code = "bad-request"   // the request is malformed
	ErrTooLarge     Code = "too-large"     // the message does not fit the bus
	ErrClockAhead   Code = "clock-ahead"   // stamped too far ahead of the node's clock
	ErrLate         Code = "late"          // the deadline has passed, or the stamp is too old
	ErrStaleMap     Code = "stale-map"     // another cluster map is in force
	ErrBusy         Code = "busy"          // too much in flight
	ErrReadOnly     Code = "readonly"      // the disk is full, or cannot be written to
	ErrStopped      Code = "stopped"       // the node writes no more: its disk failed, its folder was moved, or it is closing
	ErrNameTaken    Code = "name-taken"    // another process has this node's name
	ErrWrongFolder  Code = "wrong-folder"  // the data directory belongs to something else
	ErrWrongCluster Code = "wrong-cluster" // the nodes belong to another cluster than the client's
	ErrLocked       Code = "locked"        // another process uses the data folder
	ErrNotNumber    Code = "not-number"    // the value that stands is no number, or the sum would be none
	ErrConfig       Code = "config"        // a cluster file or a rule is wrong
	ErrUsage        Code = "usage"         // a command line that cannot be understood
	ErrInterrupted  Code = "interrupted"   // the person at the terminal said so
	ErrInternal     Code = "internal"      // a bug, or a condition without a word of its own
)

// Refusal is a reason for [ErrRefused]. It matches that with errors.Is, and has the same text and code.
type Refusal string

const (
	// ErrConditionFailed reports that the condition of a write did not hold.
	ErrConditionFailed Refusal = "condition"
	// ErrPermission reports that the login was rejected, or that the user lacks a right. A request that a node of
	// release 0.3.0 or earlier denies matches only [ErrRefused].
	ErrPermission Refusal = "permission"
)

func (Refusal) Error() string { return ErrRefused.Error() }

// Unwrap returns [ErrRefused].
func (Refusal) Unwrap() error { return ErrRefused }

// Because returns the error for c and the reason in an [Answer]: a [Refusal] if they name one, and otherwise c.
func (c Code) Because(reason string) error {
	if c == ErrRefused && reason != "" {
		return Refusal(reason)
	}
	return c
}

// CodeOf is the condition behind err, [ErrInternal] when it has no word.
func CodeOf(err error) Code {
	var code Code
	if errors.As(err, &code) {
		return code
	}
	return ErrInternal
}
