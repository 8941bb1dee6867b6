// Package moment lets nodes read history for the snapshot of a client that may not read history itself.
//
// History has older values, and the locks of all keys, so it is closed to all but admins. A snapshot needs only two
// things from it: which of its keys were written while it ran, and their values at a moment during its run. A node
// provides those for the prefix that the client may list. At the start it issues a signed ticket with the current time,
// and it refuses any time before that. So the client learns only what it could have read while it had the ticket.
//
// A ticket costs the node no memory, so a client holds a second one, with which another node can take over.
//
// Each call of [History] is a job on the node. Its result is a stream of gob-encoded elements, which the client fetches
// in parts. Each request is safe to repeat, and is answered at once with whatever is ready, because a job may take
// longer than any timeout.
package moment

import (
	"context"
	"iter"
	"time"

	"dht/events"
)

// History is the history of the keys with some prefix.
type History interface {
	// Begin returns the current time. It precedes the other calls, whose times must not be earlier.
	Begin(ctx context.Context) (time.Time, error)

	// Touched calls visit for each key that may have been written after since, and returns the time up to which it has
	// looked. visit may get a key several times, and must not retain it.
	Touched(ctx context.Context, since time.Time, visit func(key []byte)) (time.Time, error)

	// Past yields the values that keys had at a time, in key order. An error ends the sequence. Two calls may differ in
	// whether they include a transaction of that very time.
	Past(ctx context.Context, at time.Time, keys [][]byte) iter.Seq2[events.Record, error]
}

// step is a method of [History].
type step string

const (
	stepBegin   step = "begin"
	stepTouched step = "touched"
	stepPast    step = "past"
)

// request is the JSON in the field After of a keys request with [events.Request.Snapshot].
type request struct {
	Job    string `json:"job"` // random, and chosen by the client
	Step   step   `json:"step"`
	Ticket ticket `json:"ticket,omitzero"`
	Time   int64  `json:"time,omitempty"` // the step's argument, in Unix milliseconds

	// The keys of stepPast come in several requests. The job starts when it has all.
	Keys     [][]byte `json:"keys,omitempty"`
	FirstKey int      `json:"first_key,omitempty"` // the index of Keys[0]
	AllKeys  int      `json:"all_keys,omitempty"`

	Offset   int  `json:"offset"` // the bytes of the stream that the client has received
	MaxBytes int  `json:"max_bytes"`
	Close    bool `json:"close,omitempty"`
}

// ticket proves to the node that has issued it since when a client has been reading a prefix.
type ticket struct {
	Begun     int64  `json:"begun"` // in Unix milliseconds
	Signature []byte `json:"signature"`
}

// element is a key or a record of a job's result, or else its end.
type element struct {
	Key, Value []byte
	Version    events.Version
	Expires    int64

	End    bool
	Error  string // why the job has failed
	Time   int64  // the step's result
	Ticket ticket
}
