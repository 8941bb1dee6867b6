package client_test

import (
	"errors"
	"testing"

	"dht/client"
	"dht/events"
)

func TestPut_TriesTheNextOwnerOnlyIfNothingWasDone(t *testing.T) {
	for _, tt := range []struct {
		code               events.Code
		refusals, attempts int
		want               error
	}{
		{events.ErrOwnerOffline, 1, 2, nil},
		{events.ErrOwnerOffline, 3, 2, events.ErrOwnerOffline},
		{events.ErrUnknown, 1, 1, events.ErrUnknown},
	} {
		for _, route := range routes {
			onDistant(t, 3, func(t *testing.T, bus *distant, _ string) {
				bus.refuse = func(*events.Request) events.Code {
					if len(bus.requests) > tt.refusals {
						return ""
					}
					return tt.code
				}
				_, err := connectTo(t, bus, client.Options{Route: route}).Put(t.Context(), []byte("k"), nil)
				sent := bus.take()
				if !errors.Is(err, tt.want) || len(sent) != tt.attempts {
					t.Fatalf("%s, %+v: got %v after %d attempts", route, tt, err, len(sent))
				}
				if len(sent) > 1 && sent[0].node == sent[1].node {
					t.Errorf("%s: both attempts went to %s", route, sent[0].node)
				}
			})
		}
	}
}
