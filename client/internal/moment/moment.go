// Package moment lets a node read history for the snapshot of a client that may not read history itself.
//
// History has older values, and the locks of all keys, so it is closed to all but admins. A snapshot needs only two
// things from it: which of its keys were written while it ran, and their values at a moment during its run. A node
// provides those in a session, for the prefix that the client may list. The client chooses no time.
//
// A session is a stream of gob-encoded elements, which the client fetches in parts. Each request is safe to repeat, and
// is answered at once with whatever is ready, because a step may take longer than any timeout.
package moment

import (
	"iter"

	"dht/events"
)

// Source is the history of the keys with some prefix, from the time when it was opened. It is not safe for concurrent
// use.
type Source interface {
	// Touched calls visit for each key that may have been written since the previous call, or since the source was
	// opened. It may leave out a key that it has reported before. visit must not retain the key. The first call sets the
	// moment.
	Touched(visit func(key []byte)) error

	// Past yields the values that some touched keys had at the moment. It may yield other touched keys too. An error
	// ends the sequence. Only Close may follow.
	Past(keys [][]byte) iter.Seq2[events.Record, error]

	Close()
}

// request is the JSON in the field After of a keys request with [events.Request.Snapshot].
type request struct {
	Session  string `json:"session"` // random, and chosen by the client
	Offset   int    `json:"offset"`  // the bytes of the stream that the client has received
	MaxBytes int    `json:"max_bytes"`

	// These say how far the session may go.
	Checks int  `json:"checks,omitempty"` // the number of calls of [Source.Touched]
	Past   bool `json:"past,omitempty"`
	Close  bool `json:"close,omitempty"`
}

// element is a key or a record of the current step, or else the end of that step. The first step opens the source.
type element struct {
	Key, Value []byte
	Version    events.Version
	Expires    int64

	End   bool
	Error string // why the step has failed, which also ends the session
}
