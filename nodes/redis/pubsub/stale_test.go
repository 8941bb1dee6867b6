package pubsub

import (
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"dht/nodes/database"
	"dht/nodes/feed"
	"dht/nodes/published"
)

// lossyBus carries nothing, and lets the test report losses.
type lossyBus struct {
	feed.Handler
	messagesLost func(published.Loss)
}

func (*lossyBus) Publish(_, _ []byte) error { return nil }

func (b *lossyBus) Listen(_ func(_, _ []byte), lost func(published.Loss)) (func(), error) {
	b.messagesLost = lost
	return func() {}, nil
}

func (b *lossyBus) Watch(h feed.Handler) (func(), error) {
	b.Handler = h
	return func() {}, nil
}

// ownLoss returns a loss of a node that was away, for all applications.
func ownLoss(why string) published.Loss {
	return published.Loss{Why: why, Away: "it was frozen", Apps: []published.App{published.AnyApp}}
}

// lossHarness records which subscribers a registry disconnects.
type lossHarness struct {
	lossyBus
	t        *testing.T
	registry *Registry
	log      strings.Builder

	mu     sync.Mutex
	closed []string
}

func newLossHarness(t *testing.T) *lossHarness {
	w := &lossHarness{t: t}
	w.registry = NewRegistry(w, slog.New(slog.NewTextHandler(&w.log, nil)))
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
		w.messagesLost(ownLoss("why"))
		w.want(0, "channel", "pattern")
		channel.UnsubscribeAll()
		pattern.UnsubscribeAll()

		var told string
		aware := w.subscribe("aware", app, "news", BehindChannel)
		aware.push = func(text []byte) { told = string(text) }
		w.subscribe("notifications", app, "__keyspace*")
		w.subscribe("both", "", "__keyspace*", "news")
		w.messagesLost(ownLoss("the reason"))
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

		w.messagesLost(ownLoss("the reason"))
		if !slices.Equal(told, []string{BehindChannel}) {
			t.Errorf("the reason went to the subscribers of %q, want only %s", told, BehindChannel)
		}
	})
}

func TestRegistry_SparesBystanders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const shop, notes = "redis-app-shop/", "redis-app-notes/"
		w := newLossHarness(t)
		w.subscribe("shop", shop, "orders")
		w.subscribe("notes", notes, "*")
		w.subscribe("no application", "", "news")
		told := 0
		w.subscribe("aware", notes, "saved", BehindChannel).push = func([]byte) { told++ }

		loss := published.Loss{Why: "why", Apps: []published.App{published.AppOf(shop)}}
		w.messagesLost(loss)
		w.want(time.Minute)
		if told != 1 || w.log.Len() > 0 {
			t.Errorf("another machine's loss caused %d notices and the log %q, want one notice", told, &w.log)
		}

		w.Behind(feed.Loss{}) // a round that disconnects nobody is not logged
		w.want(time.Minute)

		loss.Away = "it was frozen"
		w.messagesLost(loss)
		w.want(time.Minute, "no application", "shop")
		log := w.log.String()
		if strings.Count(log, "\n") != 1 || !strings.Contains(log, "count=2") || strings.Count(log, loss.Away) != 1 {
			t.Errorf("the log is %q, want one line with the count and the reason", log)
		}
	})
}
