package pubsub

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"dht/nodes/database"
	"dht/nodes/feed"
)

// lossyBus carries nothing, and lets the test report losses.
type lossyBus struct {
	feed.Handler
	messagesLost func(why string)
}

func (*lossyBus) Publish(_, _ []byte) error { return nil }

func (b *lossyBus) Listen(_ func(_, _ []byte), lost func(string)) (func(), error) {
	b.messagesLost = lost
	return func() {}, nil
}

func (b *lossyBus) Watch(h feed.Handler) (func(), error) {
	b.Handler = h
	return func() {}, nil
}

// lossHarness records which subscribers a registry disconnects.
type lossHarness struct {
	lossyBus
	t        *testing.T
	registry *Registry

	mu     sync.Mutex
	closed []string
}

func newLossHarness(t *testing.T) *lossHarness {
	w := &lossHarness{t: t}
	w.registry = NewRegistry(w)
	return w
}

// subscribe adds a client. A channel that ends in * is a pattern.
func (w *lossHarness) subscribe(name string, space database.Space, channels ...string) *Subscriber {
	sub := w.registry.NewSubscriber(2, func([]byte) {}, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.closed = append(w.closed, name)
	})
	sub.SetSpace(space)
	for _, channel := range channels {
		if err := sub.Subscribe(channel, channel[len(channel)-1] == '*'); err != nil {
			w.t.Fatal(err)
		}
	}
	w.t.Cleanup(sub.UnsubscribeAll)
	return sub
}

// want lets virtual time pass, and checks who has been disconnected.
func (w *lossHarness) want(after time.Duration, names ...string) {
	w.t.Helper()
	<-time.After(after)
	synctest.Wait()

	w.mu.Lock()
	defer w.mu.Unlock()
	slices.Sort(w.closed)
	if !slices.Equal(w.closed, names) {
		w.t.Errorf("disconnected %q, want %q", w.closed, names)
	}
	w.closed = nil
}

func TestRegistry_DisconnectsAfterALoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const app = "redis-app-blog/"
		w := newLossHarness(t)
		w.subscribe("pattern", "", "__keyspace*", "__keyevent*")
		w.subscribe("channel", "", "__keyevent@0__:expired")
		w.subscribe("application", app, "__keyspace*")
		w.subscribe("aware", "", "__keyspace*", BehindChannel)
		w.subscribe("aware application", app, "__keyspace*", BehindChannel)
		w.subscribe("chat", "", "news", "*")

		w.Behind(feed.Loss{Restart: true})
		w.Behind(feed.Loss{Ongoing: true})
		w.want(time.Minute)

		w.Behind(feed.Loss{})
		w.want(0, "application", "channel", "pattern")
		w.want(time.Minute)
	})
}

// The limit outlasts the last subscriber, and a postponed disconnect spares those that came after the loss.
func TestRegistry_PostponesFrequentDisconnects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newLossHarness(t)
		first := w.subscribe("first", "", "__keyspace*")
		w.Behind(feed.Loss{})
		w.want(0, "first")
		first.UnsubscribeAll()

		w.subscribe("second", "", "__keyspace*")
		w.Behind(feed.Loss{})
		w.want(10 * time.Second)
		w.Behind(feed.Loss{})
		w.subscribe("third", "", "__keyspace*")
		w.want(19 * time.Second)
		w.want(time.Second, "second")
		w.want(time.Minute)
	})
}

func TestRegistry_DisconnectsAfterLostMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const app = "redis-app-blog/"
		w := newLossHarness(t)
		channel := w.subscribe("channel", "", "news")
		pattern := w.subscribe("pattern", app, "*")
		w.messagesLost("why")
		w.want(0, "channel", "pattern")
		channel.UnsubscribeAll()
		pattern.UnsubscribeAll()

		var told string
		aware := w.subscribe("aware", app, "news", BehindChannel)
		aware.push = func(text []byte) { told = string(text) }
		w.subscribe("notifications", app, "__keyspace*")
		w.subscribe("both", "", "__keyspace*", "news")
		w.messagesLost("the reason")
		w.want(29 * time.Second)
		w.want(time.Second, "both")
		if !strings.Contains(told, "the reason") {
			t.Errorf("the aware subscriber has received %q, want the reason", told)
		}
	})
}

// Another subscriber would take the reason for a message or a notification.
func TestRegistry_TellsOnlyThoseWhoAsk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newLossHarness(t)
		var told []string
		for _, channel := range []string{BehindChannel, "__keyevent@0__:expired", "news", "__dht__:*", "*"} {
			w.subscribe(channel, "", channel).push = func([]byte) { told = append(told, channel) }
		}

		w.messagesLost("the reason")
		if !slices.Equal(told, []string{BehindChannel}) {
			t.Errorf("the reason went to the subscribers of %q, want only %s", told, BehindChannel)
		}
	})
}
