package events

import (
	"encoding/json"
	"fmt"
	"time"
)

// BeatEvery is how often a node says that it is up, unless it has a [BeatInterval] of its own.
const BeatEvery = time.Second

// BeatInterval is how many seconds pass between two beats of a node; 0 is one. At a beat a node also does whatever else
// it does now and then.
type BeatInterval int

// LeafInterval is that of a leaf, which may be a phone: each beat wakes its radio for seconds. A longer one counts as
// this, whatever a node says.
const LeafInterval BeatInterval = 10

// Duration is the time between two beats.
func (i BeatInterval) Duration() time.Duration {
	return time.Duration(max(1, min(i, LeafInterval))) * BeatEvery
}

// UntilBeat is how long to wait until the next beat. All nodes beat as the clock strikes the
// second, or the tenth one, and do then what else they do now and then: so a node that rests wakes once for
// all of it, and not for each of the others at another time. Where clocks differ it wakes more often.
func (i BeatInterval) UntilBeat(now time.Time) time.Duration {
	const early = BeatEvery / 10 // a timer may end a little before the second
	return now.Add(early).Truncate(i.Duration()).Add(i.Duration()).Sub(now)
}

// Beat is what a node says again and again to whoever listens, see [Subjects.Beats]: that
// it is up, and just so much that others notice when there is more to ask it.
type Beat struct {
	Node         string       `json:"node"`
	Run          Version      `json:"run"`                     // of its process
	Map          MapID        `json:"map"`                     // that it holds
	BeatInterval BeatInterval `json:"beat_interval,omitempty"` // until the next one
	Clean        bool         `json:"clean,omitempty"`         // no record held, not even a tombstone, is another node's
	Going        bool         `json:"going,omitempty"`         // it closes: this is its last one
	Time         int64        `json:"time,omitempty"`          // the node's wall clock, unix milliseconds
	Date         int64        `json:"date,omitempty"`          // its expiry clock, see [Calendar]; 0 until that has begun
	Clock        Instant      `json:"clock,omitempty"`         // see [Request.Cutoff]; 0 up to release 0.3.0

	// Newest is of all records that it holds. The others remember that: a node that comes back with less has got an
	// older folder.
	Newest Version `json:"newest,omitzero"`

	// Filling says that it takes part in nothing: its folder is new, and it has yet to take over what the others
	// hold, or another process is this node, too.
	Filling bool `json:"filling,omitempty"`
	// Unavailable is set with Filling when the node will serve nothing until an operator acts.
	Unavailable bool `json:"unavailable,omitempty"`

	// Remote says that the node is far from a majority, so that other owners should coordinate writes. A leaf is always
	// remote, and its heartbeats omit the field.
	Remote bool `json:"remote,omitempty"`

	Origin Version `json:"origin,omitzero"` // the ID of its store, see [Origin]

	Settings string `json:"settings,omitempty"` // a digest of its replicated settings
}

// Message is the beat as it travels.
func (b Beat) Message() []byte {
	text, _ := json.Marshal(b) // such fields always can be written
	return text
}

// DecodeBeat reads what [Beat.Message] wrote. Every failure is [ErrBadRequest].
func DecodeBeat(message []byte) (b Beat, err error) {
	if err := json.Unmarshal(message, &b); err != nil {
		return Beat{}, fmt.Errorf("%w: decode heartbeat: %v", ErrBadRequest, err)
	}
	if b.Node == "" || b.Run.IsZero() || b.Map == (MapID{}) {
		return Beat{}, fmt.Errorf("%w: decode heartbeat: it names no node, run or map", ErrBadRequest)
	}
	return b, nil
}
