package mesh

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/placement"
	"dht/nodes/replica"
	"dht/nodes/store/storetest"
)

// recordingBroker stands in for the NATS server and the bus, and records what a supervisor does to them.
type recordingBroker struct {
	joined, calls []string
	news          chan struct{}
	dialErr       error
}

func (b *recordingBroker) Joined() []string      { return b.joined }
func (b *recordingBroker) News() <-chan struct{} { return b.news }
func (b *recordingBroker) SentToHub() int64      { return 0 }
func (b *recordingBroker) Rejoin()               { b.calls = append(b.calls, "rejoin") }
func (b *recordingBroker) Probe(peer string)     { b.calls = append(b.calls, "probe "+peer) }
func (b *recordingBroker) ProbeAll()             { b.calls = append(b.calls, "probe all") }
func (b *recordingBroker) SendHeartbeat()        { b.calls = append(b.calls, "heartbeat") }
func (b *recordingBroker) Dial(on bool) error {
	b.calls = append(b.calls, fmt.Sprint("dial ", on))
	return b.dialErr
}
func (b *recordingBroker) Redial(routes ...string) error {
	b.calls = append(b.calls, routes...)
	return nil
}

func (b *recordingBroker) ProbeRoutes() { b.calls = append(b.calls, "probe routes") }
func (b *recordingBroker) Forget(routes ...string) error {
	for _, route := range routes {
		b.calls = append(b.calls, "forget "+route)
	}
	return nil
}
func (b *recordingBroker) SetHubs(hubs []string) error {
	b.calls = append(b.calls, fmt.Sprint("hubs ", hubs))
	return nil
}

// lonelyNode returns node a, which never receives anything from its peer b.
func lonelyNode(t *testing.T, interval events.BeatInterval) *replica.Node {
	m, err := placement.Parse(events.Cluster{Name: "two", Epoch: 1, Copies: 1,
		Nodes: []events.Member{{Name: "a", Rule: `prefix "a"`}, {Name: "b", Rule: "otherwise"}}})
	if err != nil {
		t.Fatal(err)
	}
	store := storetest.NewMemory(time.Now)
	t.Cleanup(func() { _ = store.Close() })
	n, err := replica.New(replica.Options{Map: m, Name: "a", Store: store,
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
			s := &routeSupervisor{node: lonelyNode(t, 0), broker: b,
				route:          func(peer string) string { return peer + ":1" },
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

// Peer b disconnects and returns.
func TestRouteSupervisor_Watch(t *testing.T) {
	const leaf = events.LeafInterval
	for name, tt := range map[string]struct {
		self, peer      events.BeatInterval
		direct, overTCP bool // a has a route to b; it can probe b over TCP
		within          time.Duration
		wantUp          bool
		wantCalls       string
	}{
		"route":          {direct: true, within: 150 * time.Millisecond, wantCalls: "[probe b]"},
		"route and TCP":  {direct: true, overTCP: true, within: time.Second, wantUp: true, wantCalls: "[probe b]"},
		"own hub":        {self: leaf, direct: true, within: time.Second, wantCalls: "[heartbeat probe all]"},
		"another's leaf": {peer: leaf, within: events.BeatEvery, wantCalls: "[probe b]"},
		"behind the hub": {self: leaf, within: leaf.Duration(), wantCalls: "[probe b]"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var connected atomic.Bool
				b, n := &recordingBroker{news: make(chan struct{})}, lonelyNode(t, tt.self)
				s := &routeSupervisor{isLeaf: tt.self == leaf, node: n, broker: b, bus: b,
					log: slog.New(slog.DiscardHandler), probeTCP: func(string) bool { return tt.overTCP },
					connected: func(string) bool { return connected.Load() }}
				route := []string{ServerName("c")}
				if tt.direct {
					route = []string{ServerName("b")}
				}
				connect := func(on bool, joined []string) (up bool) {
					if connected.Store(on); tt.direct {
						b.joined = joined
						b.news <- struct{}{}
					}
					time.Sleep(tt.within)
					synctest.Wait()
					return n.Members().Up("b", time.Now())
				}
				b.joined = route
				n.Members().RecordInfo(events.Info{Node: "b", BeatInterval: tt.peer}, events.PathNATS, time.Now())
				go s.watch(t.Context())
				synctest.Wait()
				if !connect(true, route) {
					t.Error("a connected peer counts as down")
				}
				if up := connect(false, nil); up != tt.wantUp {
					t.Errorf("%v after the loss, up = %v, want %v", tt.within, up, tt.wantUp)
				}
				if connect(true, route); fmt.Sprint(b.calls) != tt.wantCalls {
					t.Errorf("after the return, calls = %v, want %s", b.calls, tt.wantCalls)
				}
			})
		})
	}
}

func TestHubSupervisor_UnresponsiveOrAbsentHub(t *testing.T) {
	for want, joined := range map[string][]string{
		"[dial true rejoin dial true rejoin":        {ServerName("b")},
		"[dial true dial true dial true dial false": nil,
	} {
		synctest.Test(t, func(t *testing.T) {
			b := &recordingBroker{joined: joined}
			s := &hubSupervisor{hubs: func() []string { return nil },
				name: "a", node: lonelyNode(t, events.LeafInterval), broker: b,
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
