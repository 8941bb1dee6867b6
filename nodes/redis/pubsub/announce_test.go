package pubsub_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/members"
	"dht/nodes/redis/pubsub"
)

const (
	patience        = 250 * time.Millisecond
	announceTimeout = 2 * time.Second
	maxAnnouncement = 4096
)

// network is the registries of the nodes a, b and c. Its tests run in virtual time.
type network struct {
	t     *testing.T
	clock *events.Clock

	mu    sync.Mutex
	nodes map[string]*networkNode
}

type networkNode struct {
	members.Process
	registry *pubsub.Registry
	stop     func()
	isFrozen bool
	received int
}

func inNetwork(t *testing.T, test func(*network)) {
	synctest.Test(t, func(t *testing.T) {
		n := &network{t: t, clock: events.NewClock(time.Now), nodes: map[string]*networkNode{}}
		for _, name := range []string{"a", "b", "c"} {
			n.start(name)
		}
		test(n)
	})
}

// start replaces the process of a node.
func (n *network) start(name string) {
	if old := n.node(name); old.stop != nil {
		old.stop()
	}

	node := &networkNode{registry: pubsub.NewRegistry(nil, slog.New(slog.DiscardHandler))}
	node.Process = members.Process{Node: name, Run: n.clock.Next(), IsUp: true}
	node.stop = node.registry.Announce(peersOf{n, name}, name, node.Run)
	n.t.Cleanup(node.stop)

	n.mu.Lock()
	defer n.mu.Unlock()
	n.nodes[name] = node
}

// node returns a copy of a node's state.
func (n *network) node(name string) (node networkNode) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.nodes[name] != nil {
		node = *n.nodes[name]
	}
	return node
}

func (n *network) change(name string, change func(*networkNode)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change(n.nodes[name])
}

// subscribe subscribes a new client of a, and checks how long that takes. A name that ends in * is a pattern.
func (n *network) subscribe(takes time.Duration, names ...string) *pubsub.Subscriber {
	n.t.Helper()
	r := n.node("a").registry
	sub := r.NewSubscriber(2, func([]byte) {}, func() {})
	for _, name := range names {
		if err := sub.Subscribe(name, strings.HasSuffix(name, "*")); err != nil {
			n.t.Fatal(err)
		}
	}

	begun := time.Now()
	r.AwaitAnnounced()
	if took := time.Since(begun); took != takes {
		n.t.Errorf("subscribing has taken %v, want %v", took, takes)
	}
	return sub
}

func (n *network) want(node, channel string, count int64) {
	n.t.Helper()
	if got, _ := n.node(node).registry.Publish([]byte(channel), nil); got != count {
		n.t.Errorf("%s counts %d subscribers of %s, want %d", node, got, channel, count)
	}
}

// peersOf implements [pubsub.Peers] for one node.
type peersOf struct {
	*network
	self string
}

func (p peersOf) Names() []string {
	return slices.DeleteFunc([]string{"a", "b", "c"}, func(name string) bool { return name == p.self })
}

func (p peersOf) Process(name string) members.Process { return p.node(name).Process }
func (p peersOf) Patience(string) time.Duration       { return patience }
func (p peersOf) MaxMessage() int                     { return maxAnnouncement }

func (p peersOf) Announce(ctx context.Context, name string, message []byte) ([]byte, error) {
	if len(message) > maxAnnouncement {
		p.t.Errorf("an announcement has %d bytes", len(message))
	}
	p.change(name, func(node *networkNode) { node.received++ })

	if node := p.node(name); !node.isFrozen {
		return node.registry.AnswerAnnouncement(message), nil
	}
	select {
	case <-time.After(announceTimeout):
	case <-ctx.Done():
	}
	return nil, errors.New("no answer")
}

func TestAnnounce_CountsAreCurrentAfterTheWait(t *testing.T) {
	inNetwork(t, func(n *network) {
		var many []string // more than a message holds
		for i := range 500 {
			many = append(many, fmt.Sprint("channel", i))
		}
		n.subscribe(0, "news", strings.Repeat("x", maxAnnouncement))
		sub := n.subscribe(0, append(many, "news", "n*")...)
		for _, node := range []string{"a", "b", "c"} {
			n.want(node, "news", 3)
			for _, channel := range many {
				n.want(node, channel, 1)
			}
		}

		sub.UnsubscribeAll()
		n.subscribe(0)
		n.want("b", "news", 1)
		n.want("b", "channel7", 0)

		received := n.node("b").received
		time.Sleep(time.Minute)
		if more := n.node("b").received - received; more > 0 {
			n.t.Errorf("without a change, b has received %d messages", more)
		}
	})
}

func TestAnnounce_FrozenNodeDelaysOneSubscription(t *testing.T) {
	inNetwork(t, func(n *network) {
		old := n.subscribe(0, "old")
		n.change("b", func(b *networkNode) { b.isFrozen = true })

		n.subscribe(patience, "news")
		old.UnsubscribeAll()
		for range 10 {
			n.subscribe(0, "news")
			time.Sleep(time.Second)
		}
		n.want("c", "news", 11)

		n.change("b", func(b *networkNode) { b.isFrozen = false })
		time.Sleep(2 * announceTimeout)
		n.want("b", "news", 11)
		n.want("b", "old", 0)
	})
}

func TestAnnounce_LeafGetsAMessageEachSecond(t *testing.T) {
	inNetwork(t, func(n *network) {
		n.change("b", func(b *networkNode) { b.IsLeaf = true })
		for range 100 {
			n.subscribe(0, "news")
			time.Sleep(15 * time.Millisecond)
		}

		time.Sleep(time.Second)
		n.want("b", "news", 100)
		if received := n.node("b").received; received > 3 {
			n.t.Errorf("the leaf has received %d messages, want 3", received)
		}
	})
}

func TestAnnounce_Restarts(t *testing.T) {
	inNetwork(t, func(n *network) {
		n.subscribe(0, "news")

		n.start("b")
		time.Sleep(2 * time.Second)
		n.want("b", "news", 1)

		// a has not noticed this restart, so c must refuse the next change.
		run := n.node("c").Run
		n.start("c")
		n.change("c", func(c *networkNode) { c.Run = run })
		n.subscribe(0, "sport")
		time.Sleep(2 * time.Second)
		n.want("c", "news", 1)

		n.start("a")
		n.want("b", "news", 0)
	})
}

func TestAnnounce_NodeIsDown(t *testing.T) {
	inNetwork(t, func(n *network) {
		sub := n.subscribe(0, "news")
		n.change("a", func(a *networkNode) { a.IsUp = false })
		n.want("b", "news", 0)
		n.change("a", func(a *networkNode) { a.IsUp = true })
		n.want("b", "news", 1)

		// b misses the end of the last subscription.
		n.change("b", func(b *networkNode) { b.IsUp = false })
		sub.UnsubscribeAll()
		n.subscribe(0)
		time.Sleep(time.Minute)
		n.change("b", func(b *networkNode) { b.IsUp = true })
		time.Sleep(2 * time.Second)
		n.want("b", "news", 0)
	})
}

func TestCensus_UsesTheAnnouncementsOfASilentNode(t *testing.T) {
	inNetwork(t, func(n *network) {
		n.subscribe(0, "news", "sport")
		for _, answers := range []bool{true, false} {
			poll := func(converse func(string, func([]byte) ([]byte, error))) {
				converse("a", func(query []byte) ([]byte, error) {
					if !answers {
						return nil, errors.New("no answer")
					}
					return n.node("a").registry.AnswerCensus(query, 1<<20), nil
				})
			}

			got := n.node("b").registry.Census(poll, pubsub.Selection{Prefix: []byte("n")})
			if !maps.Equal(got, map[string]int64{"news": 1}) {
				n.t.Errorf("a answers = %v: got %v, want one subscriber of news", answers, got)
			}
		}
	})
}
