package transient_test

import (
	"context"
	"fmt"
	"testing"

	"dht/client/internal/transient"
	"dht/events"
)

func TestIs(t *testing.T) {
	for err, want := range map[error]bool{
		fmt.Errorf("put: %w", events.ErrOwnerOffline): true,
		events.ErrStopped:         true,
		events.ErrConditionFailed: false,
		events.ErrTooLarge:        false,
		context.Canceled:          false,
		nil:                       false,
	} {
		if got := transient.Is(err); got != want {
			t.Errorf("Is(%v) = %t, want %t", err, got, want)
		}
	}
}
