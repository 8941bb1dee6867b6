package mesh

import (
	"fmt"
	"strings"
	"testing"
)

func TestRouteFollower(t *testing.T) {
	b := &recordingBroker{}
	f := &routeFollower{self: "a", broker: b, dialed: map[string][]string{}}
	for _, step := range []struct {
		name, routes string
		joined       bool
		want         string
	}{
		{"b joins by dialing", "x", true, "[]"},
		{"its route is lost", "x", false, "[x]"},
		{"the server retries by itself", "x", false, "[]"},
		{"b moves while its dead route is open", "y x", true, "[probe routes]"},
		{"that route is closed", "y x", false, "[y]"},
		{"b moves back", "x", false, "[probe routes forget y x]"},
	} {
		if b.calls, b.joined = nil, nil; step.joined {
			b.joined = []string{ServerName("b")}
		}
		err := f.step(map[string][]string{"a": {"own"}, "b": strings.Fields(step.routes)})
		if got := fmt.Sprint(b.calls); got != step.want || err != nil {
			t.Errorf("%s: calls = %s, %v; want %s", step.name, got, err, step.want)
		}
	}
}

func TestHubSupervisor_FollowsHubs(t *testing.T) {
	b := &recordingBroker{joined: []string{ServerName("b")}}
	s := &hubSupervisor{broker: b, dialed: []string{"old"}, hubs: func() []string { return []string{"old", "new"} }}
	if s.updateHubs(); b.calls != nil {
		t.Errorf("a connected leaf was disturbed: %v", b.calls)
	}
	b.joined = nil
	s.updateHubs()
	if s.updateHubs(); fmt.Sprint(b.calls) != "[hubs [new old]]" {
		t.Errorf("calls = %v, want one change of hubs", b.calls)
	}
}
