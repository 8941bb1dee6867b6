package mesh

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
)

// Each story is a list of checks. A check has the machine's source address (a letter, or - for none), any other address
// that it has, and for how long it has slept in all. A final ! means that the check must report a wake.
func TestWakeDetector(t *testing.T) {
	addrOf := func(letter byte) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, 0, letter}) }
	for name, story := range map[string]string{
		"nothing happens":             "a a a",
		"a sleep":                     "a,30s! a,30s",
		"a short one":                 "a,1s a,2s",
		"a reading that is too low":   "a,30s! a,20s a,30s",
		"Wi-Fi returns late":          "-,30s! -,30s a,30s! a,30s",
		"another network":             "b! b",
		"the old address still works": "ba ba b! b",
	} {
		var addresses string
		var slept time.Duration
		d := &wakeDetector{
			slept: func() time.Duration { return slept },
			isOwn: func(a netip.Addr) bool { return strings.Contains(addresses, string(rune(a.As4()[3]))) },
			source: func() netip.Addr {
				if addresses == "-" {
					return netip.Addr{}
				}
				return addrOf(addresses[0])
			},
			lastSource: addrOf('a'),
		}

		for i, check := range strings.Fields(story) {
			check, want := strings.CutSuffix(check, "!")
			var duration string
			addresses, duration, _ = strings.Cut(check, ",")
			slept, _ = time.ParseDuration(duration)
			if d.woke() != want {
				t.Errorf("%s: check %d of %q does not hold", name, i+1, story)
			}
		}
	}
}

func TestIsOwnAddress(t *testing.T) {
	if !isOwnAddress(netip.MustParseAddr("127.0.0.1")) || isOwnAddress(netip.MustParseAddr("203.0.113.1")) {
		t.Error("want the loopback address to be this machine's, and one for examples not")
	}
}

// A node keeps its connections unless it has woken, and no peer answers then.
func TestWakeSupervisor(t *testing.T) {
	for name, tt := range map[string]struct {
		woke, joined, answers, reconnects bool
	}{
		"no wake":        {false, true, false, false},
		"a peer answers": {true, true, true, false},
		"none answers":   {true, true, false, true},
		"no connection":  {true, false, false, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			b := &recordingBroker{}
			if tt.joined {
				b.joined = []string{ServerName("b")}
			}
			node := lonelyNode(t, events.LeafInterval)
			hear := func() { node.Members().RecordInfo(events.Info{Node: "b"}, events.PathNATS, time.Now()) }

			// The timers have stood still, so the last message before the sleep seems recent.
			time.Sleep(wakeCheckInterval.Duration() / 2)
			hear()

			notified, reconnected := false, false
			s := &wakeSupervisor{
				node:      node,
				log:       slog.New(slog.DiscardHandler),
				bus:       b,
				woke:      func() bool { return tt.woke },
				joined:    b.Joined,
				notify:    func() { notified = true },
				reconnect: func() error { reconnected = true; return nil },
			}
			if tt.answers {
				time.AfterFunc(wakeCheckInterval.Duration()/2+wakeReplyTimeout/2, hear)
			}
			ctx, cancel := context.WithTimeout(t.Context(), wakeCheckInterval.Duration())
			defer cancel()
			s.run(ctx)

			if notified != tt.woke || reconnected != tt.reconnects {
				t.Errorf("%s: notified = %t, reconnected = %t", name, notified, reconnected)
			}
			if probed := slices.Contains(b.calls, "probe b"); probed != (tt.woke && tt.joined) {
				t.Errorf("%s: calls = %v", name, b.calls)
			}
		})
	}
}

// A late request makes a leaf check its hub before the next heartbeat, with the usual patience, and only once.
func TestHubSupervisor_ChecksEarly(t *testing.T) {
	for name, tt := range map[string]struct {
		result  string // of the question whether the heartbeat has arrived
		err     error
		rejoins int
	}{
		"the hub sleeps":          {notHeard, nil, 1},
		"a long message is ahead": {"", nil, 0},
		"the peer cannot say":     {"", events.ErrBadRequest, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			b := &recordingBroker{joined: []string{ServerName("b")}}
			late := make(chan struct{}, 1)
			var asked []string
			s := &hubSupervisor{
				name:      "a",
				node:      lonelyNode(t, events.LeafInterval),
				log:       slog.New(slog.DiscardHandler),
				broker:    b,
				bus:       b,
				late:      late,
				hub:       "b",
				hubs:      func() []string { return nil },
				peerNames: func() []string { return []string{"b"} },
				probeTCP:  func(string) bool { return true },
				send: func(_ context.Context, _, verb string, body []byte) ([]byte, error) {
					asked = append(asked, verb+" "+string(body))
					return []byte(tt.result), tt.err
				},
			}
			for _, at := range []time.Duration{time.Second, 5 * time.Second} {
				time.AfterFunc(at, func() { late <- struct{}{} })
			}
			ctx, cancel := context.WithTimeout(t.Context(), 9*time.Second)
			defer cancel()
			s.run(ctx)

			if got := fmt.Sprint(asked); got != "[heard-within a 2500]" {
				t.Errorf("%s: the leaf has asked %s", name, got)
			}
			if !strings.Contains(fmt.Sprint(b.calls), "heartbeat probe b") {
				t.Errorf("%s: calls = %v, want a heartbeat and a probe", name, b.calls)
			}
			if got := strings.Count(fmt.Sprint(b.calls), "rejoin"); got != tt.rejoins {
				t.Errorf("%s: calls = %v, want %d rejoins", name, b.calls, tt.rejoins)
			}
		})
	}
}

// A leaf that was offline before its sleep keeps dialing after the wake, while its Wi-Fi returns.
func TestHubSupervisor_DialsAfterAWake(t *testing.T) {
	b := &recordingBroker{}
	s := &hubSupervisor{
		node:       lonelyNode(t, events.LeafInterval),
		broker:     b,
		hubs:       func() []string { return nil },
		wasOffline: true,
	}
	_ = s.rejoin()
	s.check(time.Now(), 0, false)
	s.check(time.Now(), 0, false)
	if got, want := fmt.Sprint(b.calls), "[rejoin dial true dial true dial false]"; got != want {
		t.Errorf("calls = %s, want %s", got, want)
	}
}

// A check that spans a wake must not drop the new connection. The next one may.
func TestHubSupervisor_SparesTheConnectionOfAWake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &recordingBroker{joined: []string{ServerName("b")}}
		s := &hubSupervisor{
			node:      lonelyNode(t, events.LeafInterval),
			log:       slog.New(slog.DiscardHandler),
			broker:    b,
			hubs:      func() []string { return nil },
			peerNames: func() []string { return nil },
		}

		beatAt := time.Now()
		time.Sleep(time.Second)
		_ = s.rejoin()
		for _, want := range []int{1, 2} {
			s.check(beatAt, 0, false)
			if got := strings.Count(fmt.Sprint(b.calls), "rejoin"); got != want {
				t.Errorf("calls = %v, want %d rejoins", b.calls, want)
			}
		}
	})
}

// The heartbeat from before an early check must not count for it.
func TestWitness_HeardWithin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := witness{lonelyNode(t, 0)}
		n.node.HandleHeartbeat(events.Beat{Node: "b", Map: n.node.Map().ID()}, events.PathNATS)
		time.Sleep(4 * time.Second)

		for body, want := range map[string]string{"b 5000": "", "b 2500": notHeard} {
			if got, err := n.handleHeardWithin([]byte(body)); err != nil || string(got) != want {
				t.Errorf("%q: got %q, %v, want %q", body, got, err, want)
			}
		}
		if _, err := n.handleHeardWithin([]byte("b")); !errors.Is(err, events.ErrBadRequest) {
			t.Errorf("without a period: got %v", err)
		}
	})
}
