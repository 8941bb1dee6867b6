package pubsub_test

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"testing"

	"dht/nodes/published"
	"dht/nodes/redis/pubsub"
)

// subscribed returns a registry with one subscriber for each of the channels. One that ends in * is a pattern.
func subscribed(t *testing.T, channels ...string) *pubsub.Registry {
	r := pubsub.NewRegistry(nil, slog.New(slog.DiscardHandler))
	for _, name := range channels {
		sub := r.NewSubscriber(2, func([]byte) {}, func() {})
		if err := sub.Subscribe(name, strings.HasSuffix(name, "*")); err != nil {
			t.Fatal(err)
		}
	}
	return r
}

// polling returns a poller for some nodes, and one that fails. No message may exceed maxBytes.
func polling(t *testing.T, maxBytes int, nodes ...*pubsub.Registry) pubsub.Poller {
	return func(converse func(string, func([]byte) ([]byte, error))) {
		converse("silent", func([]byte) ([]byte, error) { return nil, errors.New("no answer") })
		for i, node := range nodes {
			converse(fmt.Sprint(i), func(query []byte) ([]byte, error) {
				reply := node.AnswerCensus(query, maxBytes)
				if len(query) > maxBytes || len(reply) > maxBytes {
					t.Errorf("a query of %d bytes has a reply of %d, want at most %d", len(query), len(reply), maxBytes)
				}
				return reply, nil
			})
		}
	}
}

func TestCensus_AddsTheOtherNodes(t *testing.T) {
	own := subscribed(t, "job", "a/own", "news.*")
	poll := polling(t, 1<<20, subscribed(t, "job", "job", "", "\xff"), subscribed(t, "a/far", "news.*", "a/*"))

	for _, tt := range []struct {
		selection pubsub.Selection
		want      map[string]int64
	}{
		{pubsub.Selection{}, map[string]int64{"job": 3, "a/own": 1, "a/far": 1, "": 1, "\xff": 1}},
		{pubsub.Selection{Prefix: []byte("a/")}, map[string]int64{"a/own": 1, "a/far": 1}},
		{pubsub.Selection{Patterns: true}, map[string]int64{"news.*": 2, "a/*": 1}},
		{pubsub.Selection{Names: [][]byte{[]byte("job"), []byte("job"), []byte("none")}}, map[string]int64{"job": 3}},
	} {
		if got := own.Census(poll, tt.selection); !maps.Equal(got, tt.want) {
			t.Errorf("%+v: got %v, want %v", tt.selection, got, tt.want)
		}
	}
}

func TestCensus_OfMoreChannelsThanAMessageHolds(t *testing.T) {
	const maxBytes = 64 << 10
	var channels []string
	var selection pubsub.Selection
	want := map[string]int64{}
	for i := range 5000 {
		name := fmt.Sprint("channel/", i, strings.Repeat("x", i%100))
		channels = append(channels, name)
		selection.Names = append(selection.Names, []byte(name))
		want[name] = 1
	}
	far := subscribed(t, append(channels, "channel/"+strings.Repeat("y", maxBytes))...)

	if got := subscribed(t).Census(polling(t, maxBytes, far), selection); !maps.Equal(got, want) {
		t.Errorf("got %d channels, want %d with one subscriber each", len(got), len(want))
	}
}

// slowBus is a bus on which listening takes until it is released.
type slowBus struct {
	pubsub.Bus
	begun, release chan struct{}
}

func (b slowBus) Listen(func(_, _ []byte), func(published.Loss)) (func(), error) {
	close(b.begun)
	<-b.release
	return func() {}, nil
}

func TestCensus_HasASubscriptionThatBeginsDuringIt(t *testing.T) {
	bus := slowBus{begun: make(chan struct{}), release: make(chan struct{})}
	r := pubsub.NewRegistry(bus, slog.New(slog.DiscardHandler))
	sub := r.NewSubscriber(2, func([]byte) {}, func() {})

	var subscribing sync.WaitGroup
	got := r.Census(func(func(string, func([]byte) ([]byte, error))) {
		subscribing.Go(func() { _ = sub.Subscribe("job", false) }) // the count shows a failure
		<-bus.begun
		close(bus.release)
	}, pubsub.Selection{})
	subscribing.Wait()
	sub.UnsubscribeAll()

	if got["job"] != 1 {
		t.Errorf("got %v, want the subscriber of job", got)
	}
}
