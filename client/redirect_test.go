package client_test

import (
	"errors"
	"testing"
	"time"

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

// getters are the ways to get the key "k".
var getters = map[string]func(*testing.T, *client.Client) client.Each{
	"Get": func(t *testing.T, cl *client.Client) client.Each {
		result, err := cl.Get(t.Context(), []byte("k"))
		return client.Each{Result: result, Err: err}
	},
	"GetMany": func(t *testing.T, cl *client.Client) client.Each {
		return cl.GetMany(t.Context(), [][]byte{[]byte("k")})[0]
	},
}

func TestGet_TriesAnotherOwnerOverTheBus(t *testing.T) {
	for name, get := range getters {
		for _, route := range routes {
			onDistant(t, 3, func(t *testing.T, bus *distant, first string) {
				bus.cutOff = []string{first}
				got := get(t, connectTo(t, bus, client.Options{Route: route}))
				if !errors.Is(got.Err, events.ErrNotFound) {
					t.Errorf("%s, %s: got %v, want ErrNotFound from another owner", name, route, got.Err)
				}
			})
		}
	}
}

func TestGet_TriesAnotherOwnerOverTCP(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	cl, owners := withScriptedOwners(t)
	clock := events.NewClock(time.Now)
	for _, o := range owners { // the records differ, so a node must complete the get
		o.record.Store(&events.Answer{Status: events.StatusFound, Version: clock.Next()})
	}
	owners[0].cutOff.Store(true)

	for name, get := range getters {
		// On a busy machine the other owners may miss the short probe that precedes the second attempt.
		got := get(t, cl)
		for tries := 1; got.Err != nil && tries < 20; tries++ {
			got = get(t, cl)
		}
		if got.Err != nil || string(got.Value) != "outcome" {
			t.Errorf("%s: got %q, %v; want the outcome from another owner", name, got.Value, got.Err)
		}
	}
}

// If no owner can complete a get, it fails long before its timeout, even if the next owner is frozen.
func TestGet_FailsPromptlyInAnOutage(t *testing.T) {
	// A broadcast is followed by a request to each of the three owners.
	maxRequests := map[client.Route]int{client.RouteAddressed: 2, client.RouteBroadcast: 4}
	for name, get := range getters {
		for _, tt := range []struct {
			route  client.Route
			frozen bool
		}{{client.RouteBroadcast, false}, {client.RouteAddressed, false}, {client.RouteAddressed, true}} {
			onDistant(t, 3, func(t *testing.T, bus *distant, _ string) {
				owners := bus.m.Names(bus.m.Owners([]byte("k"), nil))
				bus.cutOff = owners
				cl := connectTo(t, bus, client.Options{Route: tt.route, Timeout: time.Minute})
				if tt.frozen {
					bus.set(func() { bus.frozen = owners[1] })
				}

				begun := time.Now()
				err := get(t, cl).Err
				took, sent := time.Since(begun), len(bus.take())
				prompt := took <= 200*time.Millisecond && sent <= maxRequests[tt.route]
				if !errors.Is(err, events.ErrOwnerOffline) || !prompt {
					t.Errorf("%s, %+v: got %v after %v and %d requests", name, tt, err, took, sent)
				}
			})
		}
	}
}
