package redistest

import (
	"fmt"
	"strings"
	"sync/atomic"
)

// Outcomes counts the replies to writes. In real time a write may end as UNKNOWN, because a node has stalled, and may
// then have been applied or not. It is safe for concurrent use.
type Outcomes struct{ stored, unknown atomic.Int64 }

// Count records a reply, which begins with the byte of its type. It reports whether the write was stored.
func (o *Outcomes) Count(reply string) (stored bool) {
	stored = !strings.HasPrefix(reply, "-")
	switch {
	case stored:
		o.stored.Add(1)
	case IsUnknown(reply):
		o.unknown.Add(1)
	}
	return stored
}

// Stored returns the number of writes that were certainly applied.
func (o *Outcomes) Stored() int { return int(o.stored.Load()) }

// Allows reports whether n of the writes can have been applied.
func (o *Outcomes) Allows(n int) bool {
	return n >= o.Stored() && n <= o.Stored()+int(o.unknown.Load())
}

func (o *Outcomes) String() string {
	return fmt.Sprintf("%d stored and %d unknown", o.stored.Load(), o.unknown.Load())
}

// IsUnknown reports whether a reply is the error of a write that may have been applied.
func IsUnknown(reply string) bool { return strings.HasPrefix(reply, "-UNKNOWN ") }
