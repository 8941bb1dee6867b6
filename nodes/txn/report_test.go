package txn

import (
	"testing"

	"dht/events"
	"dht/nodes/coordinator"
)

// Only overload counts as busy, because that raises an alert.
func TestTxn_Status(t *testing.T) {
	for err, want := range map[error]events.Status{
		coordinator.ErrConflict: events.StatusError,
		coordinator.ErrAborted:  events.StatusError,
		errNoMemory:             events.StatusBusy,
	} {
		if got := (&Txn{err: err}).status(); got != want {
			t.Errorf("%v: got %s, want %s", err, got, want)
		}
	}
}
