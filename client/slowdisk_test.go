package client_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"dht/client"
	"dht/events"
)

func TestPut_WaitsForSlowDisksUnlessItHasADeadline(t *testing.T) {
	for _, copies := range []events.Copies{1, 3} {
		for _, route := range routes {
			onDistant(t, copies, func(t *testing.T, bus *distant, _ string) {
				bus.syncTime = 2 * time.Second
				bus.work = 6 * bus.syncTime
				if _, err := connectTo(t, bus, client.Options{Route: route}).Put(t.Context(), []byte("k"), nil); err != nil {
					t.Errorf("%s at copies = %s: %v", route, copies, err)
				}

				hurried := connectTo(t, bus, client.Options{Route: route, Timeout: time.Second})
				begun := time.Now()
				_, err := hurried.Put(t.Context(), []byte("k"), nil)
				took := time.Since(begun).Round(100 * time.Millisecond)
				if !errors.Is(err, events.ErrUnknown) || !strings.Contains(err.Error(), "a sync takes 2s") || took > time.Second {
					t.Errorf("%s at copies = %s with a deadline: %v after %v", route, copies, err, took)
				}
			})
		}
	}
}
