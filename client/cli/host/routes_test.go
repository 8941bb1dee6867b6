package host

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"dht/configs"
	"dht/events"
	"dht/nodes"
	"dht/nodes/placement"
	"dht/nodes/store/storetest"
)

// recordingBroker stands in for the NATS server, and records what a supervisor does to it.
type recordingBroker struct {
	joined, calls []string
}

func (b *recordingBroker) Joined() []string      { return b.joined }
func (b *recordingBroker) News() <-chan struct{} { return nil }
func (b *recordingBroker) SentToHub() int64      { return 0 }
func (b *recordingBroker) Rejoin()               { b.calls = append(b.calls, "rejoin") }
func (b *recordingBroker) Dial(on bool) error {
	b.calls = append(b.calls, fmt.Sprint("dial ", on))
	return nil
}
func (b *recordingBroker) Redial(routes ...string) error {
	b.calls = append(b.calls, routes...)
	return nil
}

// lonelyNode returns node a, which never receives anything from its peer b.
func lonelyNode(t *testing.T, interval events.BeatInterval) *nodes.Node {
	m, err := placement.Parse(events.Cluster{Name: "two", Epoch: 1, Copies: 1,
		Nodes: []events.Member{{Name: "a", Rule: `prefix "a"`}, {Name: "b", Rule: "otherwise"}}})
	if err != nil {
		t.Fatal(err)
	}
	store := storetest.NewMemory(time.Now)
	t.Cleanup(func() { _ = store.Close() })
	n, err := nodes.New(nodes.Options{Map: m, Name: "a", Store: store,
		Clock: events.NewClock(time.Now), BeatInterval: interval})
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func TestRouteSupervisor_RedialsWithBackoff(t *testing.T) {
	for alive, want := range map[bool][]string{true: {"b:1", "b:1", "b:1"}, false: nil} {
		synctest.Test(t, func(t *testing.T) {
			b := &recordingBroker{}
			s := &routeSupervisor{self: configs.Node{Name: "a"}, node: lonelyNode(t, 0), broker: b,
				dialable:       &configs.Config{Nodes: []configs.Node{{Name: "b", Route: "b:1"}}},
				answersOverTCP: func(string) bool { return alive }}
			ctx, cancel := context.WithTimeout(t.Context(), 60*events.BeatEvery)
			defer cancel()
			s.redial(ctx)
			if !slices.Equal(b.calls, want) {
				t.Errorf("peer alive = %v: dialed %v, want %v", alive, b.calls, want)
			}
		})
	}
}

func TestHubSupervisor_UnresponsiveOrAbsentHub(t *testing.T) {
	for want, joined := range map[string][]string{
		"[dial true rejoin dial true rejoin":        {serverName("b")},
		"[dial true dial true dial true dial false": nil,
	} {
		synctest.Test(t, func(t *testing.T) {
			b := &recordingBroker{joined: joined}
			s := &hubSupervisor{name: "a", node: lonelyNode(t, events.LeafInterval), broker: b,
				log: slog.New(slog.DiscardHandler), peerNames: func() []string { return []string{"b"} },
				probeTCP: func(string) bool { return false }}
			ctx, cancel := context.WithTimeout(t.Context(), 3*events.LeafInterval.Duration())
			defer cancel()
			s.run(ctx)
			if got := fmt.Sprint(b.calls); !strings.HasPrefix(got, want) {
				t.Errorf("calls = %s, want %s ...]", got, want)
			}
		})
	}
}
