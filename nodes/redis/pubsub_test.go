package redis_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/feed"
	"dht/nodes/members"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
	"dht/nodes/published"
	"dht/nodes/redis/redistest"
)

// fakeBus delivers each node's messages to the other nodes. It is safe for concurrent use.
type fakeBus struct {
	copies events.Copies

	mu        sync.Mutex // guards what follows
	listeners map[*busEndpoint]func(channel, message []byte)
	votes     int
	watch     map[*busEndpoint]*feed.Follower
	behind    func(feed.Loss) // of the latest watch
}

// busEndpoint is one node's connection to a fakeBus.
type busEndpoint struct{ *fakeBus }

func (w *busEndpoint) Publish(channel, message []byte) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	for other, deliver := range w.listeners {
		if other != w {
			deliver(channel, message)
		}
	}
	return nil
}

func (w *busEndpoint) Listen(deliver func(channel, message []byte), _ func(published.Loss)) (stop func(), err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.listeners[w] = deliver
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.listeners, w)
	}, nil
}

func (w *busEndpoint) Watch(h feed.Handler) (stop func(), err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.watch[w] = feed.NewFollower(h, nil)
	w.behind = h.Behind
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.watch, w)
	}, nil
}

// notify passes the events of all nodes to the followers, as votes.
func (w *fakeBus) notify(e events.Event) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.votes++
	voter := fmt.Sprint(w.votes) // these events name no node, and each owner sends one per change
	vote := feed.Vote{Type: e.Type, Key: bytes.Clone(e.Key), Version: e.Version, Node: voter,
		Owners: int(w.copies)}
	for _, f := range w.watch {
		f.Receive(&feed.Message{Votes: []feed.Vote{vote}}, 0, 0)
	}
}

// clusterWithBus starts three nodes that are connected by a fakeBus.
func clusterWithBus(t *testing.T, copies events.Copies, adjust ...func(*nodetest.Cluster)) *servers {
	t.Helper()
	return loggedClusterWithBus(t, nil, copies, adjust...)
}

// loggedClusterWithBus is like clusterWithBus. The servers write to log, unless that is nil.
func loggedClusterWithBus(t *testing.T, log *slog.Logger, copies events.Copies,
	adjust ...func(*nodetest.Cluster)) *servers {
	t.Helper()
	w := &fakeBus{listeners: map[*busEndpoint]func(channel, message []byte){}, watch: map[*busEndpoint]*feed.Follower{}}
	c := nodetest.NewCluster(t, nodetest.Three(1, copies))
	w.copies, c.Notify = copies, w.notify
	for _, f := range adjust {
		f(c)
	}
	options := redistest.Options{Meet: true, Logger: log}
	return serveEach(t, c, options, func(o *redistest.Options) { o.Channels = &busEndpoint{w} })
}

// directPeers passes the announcements of one node to the other servers.
type directPeers struct {
	servers *servers
	self    string
}

func (p directPeers) Names() []string {
	return slices.DeleteFunc(p.servers.cluster.Map.Names(nil), func(name string) bool { return name == p.self })
}

func (p directPeers) Process(node string) members.Process {
	return members.Process{Node: node, IsUp: true}
}

func (p directPeers) Patience(string) time.Duration { return needs.Patience }
func (p directPeers) MaxMessage() int               { return 1 << 20 }

func (p directPeers) Announce(_ context.Context, node string, message []byte) ([]byte, error) {
	return p.servers.byName[node].AnswerAnnouncement(message), nil
}

// Subscribers receive messages published through any node, in the order in which each client sent them.
func TestPublish_ThroughAnyNode(t *testing.T) {
	t.Parallel()
	s := clusterWithBus(t, 1)
	resp2, resp3, sender := connect(t, s.addr("linux")), connect(t, s.addr("mac")), connect(t, s.addr("mac"))
	resp2.want("SUBSCRIBE news sport", "*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n")
	if got := resp2.reply(); got != "*3\r\n$9\r\nsubscribe\r\n$5\r\nsport\r\n:2\r\n" {
		t.Errorf("got %q, want the confirmation of the second channel", got)
	}
	resp3.do("HELLO 3")
	resp3.want("PSUBSCRIBE n?ws*", ">3\r\n$10\r\npsubscribe\r\n$5\r\nn?ws*\r\n:1\r\n")
	for i := range 10 {
		sender.want(fmt.Sprintf("PUBLISH news %d", i), ":2\r\n")
	}
	for i := range 10 {
		if got, want := resp2.reply(),
			fmt.Sprintf("*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$1\r\n%d\r\n", i); got != want {
			t.Errorf("RESP2: got %q, want %q", got, want)
		}
		if got, want := resp3.reply(),
			fmt.Sprintf(">4\r\n$8\r\npmessage\r\n$5\r\nn?ws*\r\n$4\r\nnews\r\n$1\r\n%d\r\n", i); got != want {
			t.Errorf("RESP3: got %q, want %q", got, want)
		}
	}
	resp3.want("GET l1", "_\r\n")
	resp2.want("GET l1", "-ERR Can't execute 'get': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context\r\n")
	resp2.want("PING", "*2\r\n$4\r\npong\r\n$0\r\n\r\n")
	resp2.want("UNSUBSCRIBE news", "*3\r\n$11\r\nunsubscribe\r\n$4\r\nnews\r\n:1\r\n")
	resp2.want("UNSUBSCRIBE", "*3\r\n$11\r\nunsubscribe\r\n$5\r\nsport\r\n:0\r\n")
	resp2.want("UNSUBSCRIBE", "*3\r\n$11\r\nunsubscribe\r\n$-1\r\n:0\r\n")
	resp2.want("GET l1", "$-1\r\n")
	sender.want("PUBSUB NUMPAT", ":1\r\n")
	resp3.want("RESET", "+RESET\r\n")
	sender.want("PUBSUB NUMPAT", ":0\r\n")
	sender.want("PUBLISH news x", ":0\r\n")
}

// The subscriptions of all clients share a memory limit. Unsubscribing frees their share.
func TestSubscribe_Bounded(t *testing.T) {
	needs.Speed(t)
	v := connect(t, clusterWithBus(t, 1).addr("linux"))
	subscribe := func(i int) string {
		name := fmt.Sprint(i, strings.Repeat("x", 1<<20-1000))
		v.send(fmt.Sprintf("*2\r\n$9\r\nSUBSCRIBE\r\n$%d\r\n%s\r\n", len(name), name))
		return v.reply()
	}
	for i := range 65 {
		if got := subscribe(i); strings.HasPrefix(got, "-ERR ") != (i == 64) {
			t.Fatalf("subscription %d: got %.80q, want an error only for the last", i, got)
		}
	}
	v.want("RESET", "+RESET\r\n")
	if got := subscribe(0); got[0] != '*' {
		t.Errorf("after RESET: got %.80q, want a subscription", got)
	}
}

func TestSubscribe_ToAnEventThatIsNeverSent(t *testing.T) {
	t.Parallel()
	v := connect(t, clusterWithBus(t, 1).addr("linux"))
	v.expect(t, "SUBSCRIBE __keyevent@0__:hset", "-ERR the event hset is never sent", "PUBSUB CHANNELS", "*0")
}

func TestPublish_CountsNoClientThatHasLeft(t *testing.T) {
	t.Parallel()
	s := clusterWithBus(t, 1)
	subscriber, sender := connect(t, s.addr("linux")), connect(t, s.addr("mac"))
	for range 50 {
		for _, leave := range []string{"UNSUBSCRIBE", "RESET"} {
			subscriber.do("SUBSCRIBE news")
			sender.want("PUBLISH news x", ":1\r\n")
			subscriber.reply()

			subscriber.do(leave)
			sender.want("PUBLISH news x", ":0\r\n")
		}
	}
}

func TestPubSub_Counts(t *testing.T) {
	s := clusterWithBus(t, 1)
	a, b, v := connect(t, s.addr("linux")), connect(t, s.addr("linux")), connect(t, s.addr("linux"))
	a.do("SUBSCRIBE news")
	b.do("SUBSCRIBE news")
	b.do("SUBSCRIBE sport")
	v.want("PUBSUB CHANNELS", "*2\r\n$4\r\nnews\r\n$5\r\nsport\r\n")
	v.want("PUBSUB CHANNELS s*", "*1\r\n$5\r\nsport\r\n")
	v.want("PUBSUB NUMSUB news sport nothing", "*6\r\n$4\r\nnews\r\n:2\r\n$5\r\nsport\r\n:1\r\n$7\r\nnothing\r\n:0\r\n")
	b.want("QUIT", "+OK\r\n")
	if _, err := b.in.ReadByte(); err == nil {
		t.Error("the connection is still open after QUIT")
	}
	v.want("PUBSUB NUMSUB news sport", "*4\r\n$4\r\nnews\r\n:1\r\n$5\r\nsport\r\n:0\r\n")
}

// A message is never inserted into the middle of a reply, however long the reply is.
func TestPublish_BetweenReplies(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	s := clusterWithBus(t, 1)
	v, sender := connect(t, s.addr("linux")), connect(t, s.addr("linux"))
	value := strings.Repeat("v", 100_000)
	v.send(command("SET", "l1", value))
	v.reply()
	v.do("HELLO 3")
	v.do("SUBSCRIBE news")
	var sending sync.WaitGroup
	sending.Go(func() {
		for range 200 {
			sender.want("PUBLISH news x", ":1\r\n")
		}
	})
	const gets = 30
	v.send(strings.Repeat("MGET l1 l1 l1\r\n", gets))
	one := fmt.Sprintf("$%d\r\n%s\r\n", len(value), value)
	for messages, replies := 0, 0; messages < 200 || replies < gets; {
		switch got := v.reply(); got {
		case ">3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$1\r\nx\r\n":
			messages++
		case "*3\r\n" + one + one + one:
			replies++
		default:
			t.Fatalf("got %.100q, want a whole message or reply", got)
		}
	}
	sending.Wait()
}

// A change to a key is published once, although all three owners report it.
func TestKeyspaceNotifications(t *testing.T) {
	t.Parallel()
	s := clusterWithBus(t, 3)
	v, writer := connect(t, s.addr("mac")), connect(t, s.addr("linux"))
	writer.want("CONFIG SET notify-keyspace-events KEA", "+OK\r\n")
	v.do("PSUBSCRIBE __key*__:*")
	writer.want("SET l1 v", "+OK\r\n")
	writer.want("DEL l1", ":1\r\n")
	var got []string
	for range 4 {
		got = append(got, strings.Join(bulks(v.reply())[2:], " "))
	}
	want := []string{"__keyspace@0__:l1 set", "__keyevent@0__:set l1", "__keyspace@0__:l1 del", "__keyevent@0__:del l1"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestKeyspaceNotifications_CollectionClasses(t *testing.T) {
	t.Parallel()
	s := clusterWithBus(t, 1)
	subscriber, writer := connect(t, s.addr("mac")), connect(t, s.addr("mac"))
	subscriber.do("PSUBSCRIBE __keyspace@0__:*")

	for class, command := range map[string]string{"h": "HSET h f v", "s": "SADD s m", "z": "ZADD z 1 m"} {
		writer.expect(t, "CONFIG SET notify-keyspace-events K"+class, "+OK", command, ":1")
		if got := strings.Join(bulks(subscriber.reply())[2:], " "); got != "__keyspace@0__:"+class+" set" {
			t.Errorf("%s: got %q, want the set event", command, got)
		}
	}
}

// A subscriber to "*" gets keyspace notifications only once they have been configured, and only the configured kinds.
func TestKeyspaceNotifications_Chosen(t *testing.T) {
	t.Parallel()
	s := clusterWithBus(t, 1)
	before, after := connect(t, s.addr("mac")), connect(t, s.addr("mac"))
	before.do("PSUBSCRIBE *")
	writer := connect(t, s.addr("mac"))
	writer.want("CONFIG GET notify-keyspace-events", "*2\r\n$22\r\nnotify-keyspace-events\r\n$3\r\nAKE\r\n")
	writer.want("CONFIG SET notify-keyspace-events Eg", "+OK\r\n")
	writer.want("CONFIG GET notify-keyspace-events", "*2\r\n$22\r\nnotify-keyspace-events\r\n$2\r\ngE\r\n")
	after.do("PSUBSCRIBE *")
	writer.want("SET l1 v", "+OK\r\n")
	writer.want("DEL l1", ":1\r\n")
	writer.want("PUBLISH news x", ":2\r\n")
	if got := strings.Join(bulks(after.reply())[2:], " "); got != "__keyevent@0__:del l1" {
		t.Errorf("got %q, want the del event", got)
	}
	for _, v := range []*rawClient{before, after} {
		if got := strings.Join(bulks(v.reply())[2:], " "); got != "news x" {
			t.Errorf("got %q, want the published message", got)
		}
	}
}

// A subscriber that does not read is disconnected with a warning, and does not block publishers.
func TestPublish_SlowReader(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	var log logBuffer
	s := loggedClusterWithBus(t, slog.New(slog.NewTextHandler(&log, nil)), 1)
	slow, sender := connect(t, s.addr("linux")), connect(t, s.addr("linux"))
	slow.do("SUBSCRIBE news")
	publish := command("PUBLISH", "news", strings.Repeat("x", 1<<20))
	for sent := 0; ; sent++ {
		sender.send(publish)
		if sender.reply() == ":0\r\n" {
			break
		}
		if sent > 1000 {
			t.Fatal("the subscriber is still connected with a backlog of 1 GB")
		}
	}

	if n := log.count("too many messages are unread"); n != 1 {
		t.Errorf("the log has %d warnings about the subscriber, want 1", n)
	}
}

func TestPublish_NoBus(t *testing.T) {
	v := connect(t, cluster(t).addr("linux"))
	const want = "-ERR pub/sub needs the NATS bus, and this node runs without it\r\n"
	v.want("PUBLISH news x", want)
	v.want("SUBSCRIBE news", want)
}

// Subscriptions are confirmed even after CLIENT REPLY OFF.
func TestSubscribe_WithoutReplies(t *testing.T) {
	t.Parallel()
	v := connect(t, clusterWithBus(t, 1).addr("mac"))
	v.send("CLIENT REPLY OFF\r\nPING\r\n")
	v.want("SUBSCRIBE news", "*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n")
	v.send("PING\r\n")
	v.want("UNSUBSCRIBE news", "*3\r\n$11\r\nunsubscribe\r\n$4\r\nnews\r\n:0\r\n")
}

// After a loss, even a slow subscriber of notifications receives what is queued before it is disconnected.
func TestKeyspaceNotifications_LossDisconnects(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for a write to time out")
	}
	t.Parallel()
	bus := &fakeBus{listeners: map[*busEndpoint]func(_, _ []byte){}, watch: map[*busEndpoint]*feed.Follower{}}
	s := serveEach(t, nodetest.NewCluster(t, nodetest.Three(1, 1)), redistest.Options{Meet: true},
		func(o *redistest.Options) { o.Channels = &busEndpoint{bus} })
	slow, cache, sender := connect(t, s.addr("linux")), connect(t, s.addr("linux")), connect(t, s.addr("linux"))
	cache.do("HELLO 3")
	cache.do("CLIENT TRACKING ON")
	slow.do("HELLO 3")
	slow.do("SUBSCRIBE __keyevent@0__:expired")
	slow.do("SUBSCRIBE news")

	const messages = 150 // more than the sockets hold
	text := strings.Repeat("x", 50_000)
	for range messages {
		sender.do("PUBLISH news " + text)
	}
	slow.send("SUBSCRIBE other\r\n") // runs once the blocked write has moved to the outbox
	needs.Until(t, "the subscription", func() bool { return strings.HasSuffix(sender.do("PUBSUB NUMSUB other"), ":1\r\n") })

	bus.mu.Lock()
	bus.behind(feed.Loss{Why: "mac was out of reach"})
	bus.mu.Unlock()
	received, err := io.ReadAll(slow.in)
	if n := bytes.Count(received, []byte(text)); err != nil || n != messages {
		t.Errorf("the connection ends with %v after %d messages, want a clean end after %d", err, n, messages)
	}

	cache.reply() // the flush
	cache.want("PING", "+PONG\r\n")
}
