package clustercmd

import (
	"context"
	"errors"
	"testing"

	"dht/client/dhttest"
	"dht/client/monitor"
)

// A node that has missed a change reports the earlier one as complete. That must not end the wait.
func TestPollChange_IgnoresAnEarlierMap(t *testing.T) {
	c := dhttest.NewCluster(t, 1).Client()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	stopWaiting := func(monitor.Progress) { cancel() }

	if err := pollChange(t.Context(), c, 1, func(monitor.Progress) {}); err != nil {
		t.Errorf("the change to epoch 1: got %v, want it to be complete", err)
	}
	if err := pollChange(ctx, c, 2, stopWaiting); !errors.Is(err, context.Canceled) {
		t.Errorf("the change to epoch 2: got %v, want a wait", err)
	}
}
