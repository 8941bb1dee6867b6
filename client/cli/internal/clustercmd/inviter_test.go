package clustercmd

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/invite"
)

func TestInviter_TokenExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		i := &inviter{created: time.Now()}
		for _, step := range []struct {
			wait time.Duration
			want string
		}{{59 * time.Minute, "no password hash"}, {2 * time.Minute, "has expired"}} {
			<-time.After(step.wait) // on the test's own clock
			_, err := i.grant(t.Context(), invite.Request{}, "127.0.0.1")
			if !errors.Is(err, events.ErrRefused) || !strings.Contains(err.Error(), step.want) {
				t.Errorf("after %v: %v, want %q", time.Since(i.created), err, step.want)
			}
		}
	})
}

func TestBusyIfUnreachable(t *testing.T) {
	err := busyIfUnreachable(fmt.Errorf("%w from phone", events.ErrUnreachable))
	if !strings.HasPrefix(err.Error(), events.ErrBusy.Error()) { // dht join restores the code from the text
		t.Errorf("dht join would not retry after %q", err)
	}
	for _, want := range []error{nil, events.ErrRefused} {
		if got := busyIfUnreachable(want); got != want {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}

func TestInviter_ExplainUnfinished(t *testing.T) {
	for want, i := range map[string]*inviter{
		"nobody joined":                                    {},
		"did not get its credentials":                      {holder: &invite.Request{}},
		"if that command is refused, run dht invite again": {holder: &invite.Request{}, granted: true},
	} {
		err := i.explainUnfinished(events.ErrInterrupted)
		if !errors.Is(err, events.ErrInterrupted) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %q, want %q", err, want)
		}
	}
}

func TestAppendOwnAddrs(t *testing.T) {
	own := []netip.Addr{netip.MustParseAddr("10.0.0.5"), netip.MustParseAddr("fd00::5")}
	for listen, want := range map[string]string{"0.0.0.0:1": "10.0.0.5:1 [fd00::5]:1", "10.0.0.5:1": "10.0.0.5:1"} {
		if got := strings.Join(appendOwnAddrs([]string{"10.0.0.5:1"}, listen, own), " "); got != want {
			t.Errorf("listening on %s: got %s, want %s", listen, got, want)
		}
	}
}

func TestNewcomer_HasSettled(t *testing.T) {
	now := time.Now()
	longAgo := now.Add(-2 * serviceStartTimeout)
	for name, c := range map[string]struct {
		node     newcomer
		up, want bool
	}{
		"runs in the foreground":  {newcomer{joined: now}, true, true},
		"is about to stop":        {newcomer{joined: now, service: true}, true, false},
		"its service is starting": {newcomer{joined: now, service: true, stopped: true}, false, false},
		"its service runs":        {newcomer{joined: now, service: true, stopped: true}, true, true},
		"its service has failed":  {newcomer{joined: longAgo, service: true, stopped: true}, false, true},
		"was started by hand":     {newcomer{joined: longAgo, service: true}, true, true},
	} {
		if got := c.node.hasSettled(c.up); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
