// Package transient decides which failed requests are worth repeating.
package transient

import "dht/events"

// Is reports whether a request that failed with err may succeed if it is repeated soon. A write may have been applied
// all the same, so the caller must be able to repeat it safely.
func Is(err error) bool {
	switch events.CodeOf(err) {
	case events.ErrUnknown, events.ErrOwnerOffline, events.ErrUnreachable, events.ErrBusy, events.ErrLate,
		events.ErrStaleMap, events.ErrStopped:
		return true
	}
	return false
}
