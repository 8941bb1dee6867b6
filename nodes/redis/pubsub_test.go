package redis_test

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/feed"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
	"dht/nodes/redis/redistest"
)

// wire brings messages from each of several nodes to the others. Safe for concurrent use.
type wire struct {
	copies events.Copies

	mu    sync.Mutex // guards what follows
	ears  map[*wireEnd]func(channel, message []byte)
	votes int
	watch map[*wireEnd]*feed.Follower
}

// wireEnd is that of one node.
type wireEnd struct{ *wire }

func (w *wireEnd) Publish(channel, message []byte) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	for other, hear := range w.ears {
		if other != w {
			hear(channel, message)
		}
	}
	return nil
}

func (w *wireEnd) Listen(hear func(channel, message []byte)) (stop func(), err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ears[w] = hear
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.ears, w)
	}, nil
}

func (w *wireEnd) Watch(h feed.Handler) (stop func(), err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.watch[w] = feed.NewFollower(h, nil)
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.watch, w)
	}, nil
}

// notify passes the events of all nodes to the followers, as votes.
func (w *wire) notify(e events.Event) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.votes++
	voter := fmt.Sprint(w.votes) // these events name no node, and each owner sends one per change
	vote := feed.Vote{Change: feed.Change{Type: e.Type, Key: bytes.Clone(e.Key), Version: e.Version, Node: voter},
		Owners: int(w.copies)}
	for _, f := range w.watch {
		f.Receive(&feed.Message{Votes: []feed.Vote{vote}}, 0, 0)
	}
}

// talking are three nodes whose clients can send each other messages.
func talking(t *testing.T, copies events.Copies, adjust ...func(*nodetest.Cluster)) *servers {
	t.Helper()
	w := &wire{ears: map[*wireEnd]func(channel, message []byte){}, watch: map[*wireEnd]*feed.Follower{}}
	c := nodetest.NewCluster(t, nodetest.Three(1, copies))
	w.copies, c.Notify = copies, w.notify
	for _, f := range adjust {
		f(c)
	}
	options := redistest.Options{Meet: true, Timeout: 20 * time.Second}
	return serveEach(t, c, options, func(o *redistest.Options) { o.Channels = &wireEnd{w} })
}

// Whoever has subscribed hears what is published through any node, in the order in which one client has sent it.
func TestPublish_ThroughAnyNode(t *testing.T) {
	t.Parallel()
	s := talking(t, 1)
	old, new, sender := connect(t, s.addr("linux")), connect(t, s.addr("mac")), connect(t, s.addr("mac"))
	old.want("SUBSCRIBE news sport", "*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n")
	if got := old.reply(); got != "*3\r\n$9\r\nsubscribe\r\n$5\r\nsport\r\n:2\r\n" {
		t.Errorf("the second channel is answered %q", got)
	}
	new.ask("HELLO 3")
	new.want("PSUBSCRIBE n?ws*", ">3\r\n$10\r\npsubscribe\r\n$5\r\nn?ws*\r\n:1\r\n")
	for i := range 10 {
		sender.want(fmt.Sprintf("PUBLISH news %d", i), ":1\r\n") // of its node
	}
	for i := range 10 {
		if got, want := old.reply(), fmt.Sprintf("*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$1\r\n%d\r\n", i); got != want {
			t.Errorf("with RESP2 it reads %q, want %q", got, want)
		}
		if got, want := new.reply(), fmt.Sprintf(">4\r\n$8\r\npmessage\r\n$5\r\nn?ws*\r\n$4\r\nnews\r\n$1\r\n%d\r\n", i); got != want {
			t.Errorf("with RESP3 it reads %q, want %q", got, want)
		}
	}
	new.want("GET l1", "_\r\n")
	old.want("GET l1", "-ERR Can't execute 'get': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context\r\n")
	old.want("PING", "*2\r\n$4\r\npong\r\n$0\r\n\r\n")
	old.want("UNSUBSCRIBE news", "*3\r\n$11\r\nunsubscribe\r\n$4\r\nnews\r\n:1\r\n")
	old.want("UNSUBSCRIBE", "*3\r\n$11\r\nunsubscribe\r\n$5\r\nsport\r\n:0\r\n")
	old.want("UNSUBSCRIBE", "*3\r\n$11\r\nunsubscribe\r\n$-1\r\n:0\r\n")
	old.want("GET l1", "$-1\r\n")
	sender.want("PUBSUB NUMPAT", ":1\r\n")
	new.want("RESET", "+RESET\r\n")
	sender.want("PUBSUB NUMPAT", ":0\r\n")
	sender.want("PUBLISH news x", ":0\r\n")
}

// The subscriptions of all clients together take a bounded memory, which they give back.
func TestSubscribe_Bounded(t *testing.T) {
	needs.Speed(t)
	v := connect(t, talking(t, 1).addr("linux"))
	subscribe := func(i int) string {
		name := fmt.Sprint(i, strings.Repeat("x", 1<<20-1000))
		v.send(fmt.Sprintf("*2\r\n$9\r\nSUBSCRIBE\r\n$%d\r\n%s\r\n", len(name), name))
		return v.reply()
	}
	for i := range 65 {
		if got := subscribe(i); strings.HasPrefix(got, "-ERR ") != (i == 64) {
			t.Fatalf("subscription %d is answered %.80q", i, got)
		}
	}
	v.want("RESET", "+RESET\r\n")
	if got := subscribe(0); got[0] != '*' {
		t.Errorf("afterwards it is answered %.80q", got)
	}
}

func TestPubSub_Counts(t *testing.T) {
	s := talking(t, 1)
	a, b, v := connect(t, s.addr("linux")), connect(t, s.addr("linux")), connect(t, s.addr("linux"))
	a.ask("SUBSCRIBE news")
	b.ask("SUBSCRIBE news")
	b.ask("SUBSCRIBE sport")
	v.want("PUBSUB CHANNELS", "*2\r\n$4\r\nnews\r\n$5\r\nsport\r\n")
	v.want("PUBSUB CHANNELS s*", "*1\r\n$5\r\nsport\r\n")
	v.want("PUBSUB NUMSUB news sport nothing", "*6\r\n$4\r\nnews\r\n:2\r\n$5\r\nsport\r\n:1\r\n$7\r\nnothing\r\n:0\r\n")
	b.want("QUIT", "+OK\r\n")
	if _, err := b.in.ReadByte(); err == nil {
		t.Error("who has quit reads something")
	}
	v.want("PUBSUB NUMSUB news sport", "*4\r\n$4\r\nnews\r\n:1\r\n$5\r\nsport\r\n:0\r\n")
}

// Messages never stand in the middle of a reply, however long that is.
func TestPublish_BetweenReplies(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	s := talking(t, 1)
	v, sender := connect(t, s.addr("linux")), connect(t, s.addr("linux"))
	value := strings.Repeat("v", 100_000)
	v.send(command("SET", "l1", value))
	v.reply()
	v.ask("HELLO 3")
	v.ask("SUBSCRIBE news")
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
			t.Fatalf("it reads %.100q", got)
		}
	}
	sending.Wait()
}

// What happens to keys is published, once though three nodes say so.
func TestKeyspaceNotifications(t *testing.T) {
	t.Parallel()
	s := talking(t, 3)
	v, writer := connect(t, s.addr("mac")), connect(t, s.addr("linux"))
	writer.want("CONFIG SET notify-keyspace-events KEA", "+OK\r\n")
	v.ask("PSUBSCRIBE __key*__:*")
	writer.want("SET l1 v", "+OK\r\n")
	writer.want("DEL l1", ":1\r\n")
	var got []string
	for range 4 {
		got = append(got, strings.Join(bulks(v.reply())[2:], " "))
	}
	want := []string{"__keyspace@0__:l1 set", "__keyevent@0__:set l1", "__keyspace@0__:l1 del", "__keyevent@0__:del l1"}
	if !slices.Equal(got, want) {
		t.Errorf("it hears %q, want %q", got, want)
	}
}

// Who hears everything is told of keys only where somebody has asked for that, and of what was asked for.
func TestKeyspaceNotifications_Chosen(t *testing.T) {
	t.Parallel()
	s := talking(t, 1)
	before, after := connect(t, s.addr("mac")), connect(t, s.addr("mac"))
	before.ask("PSUBSCRIBE *")
	writer := connect(t, s.addr("mac"))
	writer.want("CONFIG GET notify-keyspace-events", "*2\r\n$22\r\nnotify-keyspace-events\r\n$3\r\nAKE\r\n")
	writer.want("CONFIG SET notify-keyspace-events Eg", "+OK\r\n")
	writer.want("CONFIG GET notify-keyspace-events", "*2\r\n$22\r\nnotify-keyspace-events\r\n$2\r\ngE\r\n")
	after.ask("PSUBSCRIBE *")
	writer.want("SET l1 v", "+OK\r\n")
	writer.want("DEL l1", ":1\r\n")
	writer.want("PUBLISH news x", ":2\r\n")
	if got := strings.Join(bulks(after.reply())[2:], " "); got != "__keyevent@0__:del l1" {
		t.Errorf("it hears %q", got)
	}
	for _, v := range []*rawClient{before, after} {
		if got := strings.Join(bulks(v.reply())[2:], " "); got != "news x" {
			t.Errorf("it hears %q, want what was published", got)
		}
	}
}

// A client that reads nothing is cut off, and holds up nobody.
func TestPublish_SlowReader(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	s := talking(t, 1)
	slow, sender := connect(t, s.addr("linux")), connect(t, s.addr("linux"))
	slow.ask("SUBSCRIBE news")
	publish := command("PUBLISH", "news", strings.Repeat("x", 1<<20))
	for sent := 0; ; sent++ {
		sender.send(publish)
		if sender.reply() == ":0\r\n" {
			return
		}
		if sent > 1000 {
			t.Fatal("a gigabyte waits for it")
		}
	}
}

func TestPublish_NoBus(t *testing.T) {
	v := connect(t, cluster(t).addr("linux"))
	const want = "-ERR pub/sub needs the NATS bus, and this node runs without it\r\n"
	v.want("PUBLISH news x", want)
	v.want("SUBSCRIBE news", want)
}

// A client that wants no replies still waits to hear that it has subscribed.
func TestSubscribe_WithoutReplies(t *testing.T) {
	t.Parallel()
	v := connect(t, talking(t, 1).addr("mac"))
	v.send("CLIENT REPLY OFF\r\nPING\r\n")
	v.want("SUBSCRIBE news", "*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n")
	v.send("PING\r\n")
	v.want("UNSUBSCRIBE news", "*3\r\n$11\r\nunsubscribe\r\n$4\r\nnews\r\n:0\r\n")
}
