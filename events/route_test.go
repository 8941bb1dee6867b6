package events_test

import (
	"strings"
	"testing"

	"dht/events"
)

func TestRequest_KeepsOnlyAShortRoute(t *testing.T) {
	for route, want := range map[events.Route]events.Route{
		events.RouteAny:                          "any",
		events.RouteTo("mac"):                    "node.mac",
		events.RouteTo(strings.Repeat("n", 200)): "",
	} {
		message := events.AppendRequests(nil, events.Request{Key: []byte("k"), Route: route})
		reqs, err := events.DecodeRequestsOf(events.OpPut, message)
		if err != nil || reqs[0].Route != want {
			t.Errorf("%s is decoded as %+v, %v; want the route %q", message, reqs, err, want)
		}
	}
}
