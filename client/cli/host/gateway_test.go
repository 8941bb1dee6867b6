package host_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/micro"

	"dht/broker"
	"dht/client"
	"dht/client/cli/host/hosttest"
	"dht/client/dhttest"
	"dht/configs"
	"dht/events"
	"dht/nodes/access"
	"dht/nodes/nodetest/needs"
)

// listed is one key of a reply on dht.any.keys.
type listed struct {
	Key, Value     string
	Key64, Value64 []byte
	Omitted        bool
}

// list follows the pages of a listing, and returns its keys and the number of pages.
func (p plainClient) list(subject, request string) (keys []listed, pages int) {
	p.t.Helper()
	for ; request != ""; pages++ {
		m, err := p.conn.Request(subject, []byte(request), needs.Patience)
		if err != nil {
			p.t.Fatal(err)
		}

		var page struct {
			Keys []listed
			Next json.RawMessage
		}
		if err := json.Unmarshal(m.Data, &page); err != nil || m.Header != nil {
			p.t.Fatalf("%s: got %.200s, %v", request, m.Data, err)
		}
		keys = append(keys, page.Keys...)
		request = string(page.Next)
	}
	return keys, pages
}

func putAll(t *testing.T, c *client.Client, values map[string]string) {
	t.Helper()
	for key, value := range values {
		if _, err := c.Put(t.Context(), []byte(key), []byte(value)); err != nil {
			t.Fatal(err)
		}
	}
}

func TestGateway_ListsEachKeyOnce(t *testing.T) {
	atOneCopyAndThree(t, func(t *testing.T, cluster *dhttest.Cluster) {
		want := map[string]string{"a/\xff": "\x00\xfe", "a/\xff\xff": "", "a/<b>": "two\nlines"}
		for i := range 7 {
			want[fmt.Sprint("a/", i)] = fmt.Sprint(i)
		}
		putAll(t, clientOf(t, cluster), want)
		putAll(t, clientOf(t, cluster), map[string]string{"a": "other", "b/1": "other"})

		p := plainClientOf(t, cluster.Nodes[0])
		keys, pages := p.list("dht.any.keys", `{"prefix":"a/","limit":3,"values":true,"x-mine":1}`)
		var names []string
		got := map[string]string{}
		for _, k := range keys {
			names = append(names, k.Key+string(k.Key64))
			got[k.Key+string(k.Key64)] = k.Value + string(k.Value64)
		}
		if !slices.Equal(names, slices.Sorted(maps.Keys(want))) || !maps.Equal(got, want) || pages != 4 {
			t.Errorf("got the keys %q with %q in %d pages", names, got, pages)
		}

		if keys, _ := p.list("dht.any.keys", " "); len(keys) != len(want)+2 || keys[0].Value != "" {
			t.Errorf("an empty request lists %+v", keys)
		}

		for _, request := range []string{`a/`, `{"key":"a"}`, `{"limit":-1}`, `{"limit64":1}`, `{"values":"yes"}`,
			`{"prefix":"a","prefix64":"YQ=="}`, `{"after64":"!"}`, "{\"prefix\":\"\xff\"}",
			`{"prefix":"a","prefix":"b"}`, `{"prefix":"\ud800"}`} {
			p.want("dht.any.keys", request, "400, bad-request")
		}
		p.want("dht.any.keys", strings.Repeat(" ", 20_000), "413, too-large")
	})
}

func TestGateway_PagesFitInAMessage(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	cluster := dhttest.NewCluster(t, 1)
	text := strings.Repeat("v", 400_000)
	quotes := strings.Repeat(`"`, 300_000) // twice as long in JSON
	binary := strings.Repeat("\xff", events.MaxValue)
	putAll(t, clientOf(t, cluster),
		map[string]string{"1": text, "2": text, "3": quotes, "4": quotes, "5": binary, "6": "v"})

	keys, _ := plainClientOf(t, cluster.Nodes[0]).list("dht.any.keys", `{"values":true}`)
	var got []string
	for _, k := range keys {
		got = append(got, fmt.Sprint(k.Key, ":", len(k.Value), " ", k.Omitted))
	}
	want := []string{"1:400000 false", "2:400000 false", "3:300000 false", "4:300000 false", "5:0 true", "6:1 false"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// follower reads a stream of dht.any.follow, and checks its numbers.
type follower struct {
	t     *testing.T
	inbox *nats.Subscription
	seq   int64

	skippedBehind bool // want has skipped a behind marker, whose current marker is still to come
}

func (p plainClient) follow(subject, request string) *follower {
	p.t.Helper()
	inbox, err := p.conn.SubscribeSync(p.conn.NewInbox())
	if err != nil {
		p.t.Fatal(err)
	}
	if err := p.conn.PublishRequest(subject, inbox.Subject, []byte(request)); err != nil {
		p.t.Fatal(err)
	}
	return &follower{t: p.t, inbox: inbox}
}

// answerHeartbeats answers the heartbeats of f in the background, so that its stream keeps its place at the limit.
func (p plainClient) answerHeartbeats(f *follower) *nats.Subscription {
	p.t.Helper()
	sub, err := p.conn.Subscribe(f.inbox.Subject, func(m *nats.Msg) {
		_ = m.Respond(nil) // fails for the other messages, which have no reply subject
	})
	if err != nil {
		p.t.Fatal(err)
	}
	return sub
}

// read summarizes the next message: the status of an error, or else the event, the key and the value.
func (f *follower) read() string {
	f.t.Helper()
	m, err := f.inbox.NextMsg(needs.Patience)
	if err != nil {
		f.t.Fatal(err)
	}
	if status := m.Header.Get(micro.ErrorCodeHeader); status != "" {
		return status
	}

	var head struct {
		Seq        int64
		Event, Key string
	}
	line, value, _ := bytes.Cut(m.Data, []byte("\n"))
	f.seq++
	if err := json.Unmarshal(line, &head); err != nil || head.Seq != f.seq {
		f.t.Fatalf("message %d is %s, %v", f.seq, line, err)
	}
	return strings.TrimSpace(head.Event + " " + head.Key + " " + string(value))
}

// next is like read, and skips heartbeats.
func (f *follower) next() string {
	f.t.Helper()
	for range 30 {
		if got := f.read(); got != "heartbeat" {
			return got
		}
	}
	return "only heartbeats"
}

// want reads the given messages. A stream may fall behind and catch up at any time on a busy machine, so it skips those
// two markers where they are not wanted. The strict twin is TestWatch_NoDoubtInAHealthyCluster, in package hosttest.
func (f *follower) want(messages ...string) {
	f.t.Helper()
	for len(messages) > 0 {
		got := f.next()
		switch {
		case got == messages[0]:
			messages = messages[1:]
		case got == "behind":
			f.skippedBehind = true
		case got != "current" || !f.skippedBehind:
			f.t.Fatalf("got %.100q, want %.100q", got, messages[0])
		}
		if got == "current" {
			f.skippedBehind = false
		}
	}
}

// A heartbeat to a very long inbox would exceed the server's limit for a line, and close the connection of all streams.
func TestGateway_LongInbox(t *testing.T) {
	t.Parallel()
	cluster := dhttest.NewCluster(t, 1)
	p := plainClientOf(t, cluster.Nodes[0])
	inboxOf := func(size int) *nats.Subscription {
		inbox, err := p.conn.SubscribeSync("_INBOX." + strings.Repeat("x", size-len("_INBOX.")))
		if err == nil {
			err = p.conn.PublishRequest("dht.any.follow", inbox.Subject, []byte("{}"))
		}
		if err != nil {
			t.Fatal(err)
		}
		return inbox
	}

	tooLong := inboxOf(4070)
	longest := &follower{t: t, inbox: inboxOf(3 << 10)}
	longest.want("current")
	if got := longest.read(); got != "heartbeat" {
		t.Errorf("an idle stream sends %q", got)
	}
	if n, _, _ := tooLong.Pending(); n > 0 {
		t.Errorf("the inbox that is too long has got %d messages", n)
	}
}

func TestGateway_FollowsEachChangeOnce(t *testing.T) {
	atOneCopyAndThree(t, func(t *testing.T, cluster *dhttest.Cluster) {
		c := clientOf(t, cluster)
		putAll(t, c, map[string]string{"a/1": "old", "a/10": "old", "b": "old"})
		p := plainClientOf(t, cluster.Nodes[0])
		prefix := p.follow("dht.any.follow", `{"prefix":"a/"}`)
		prefix.want("put a/1 old", "put a/10 old", "current")
		key := p.follow("dht.any.follow", `{"key":"a/1"}`)
		key.want("put a/1 old", "current")

		longest := strings.Repeat("\xff", events.MaxValue)
		putAll(t, c, map[string]string{"a/10": longest, "b": "new"})
		prefix.want("put a/10 " + longest)

		p.want("dht.any.delete", `{"key":"a/1"}`, "deleted")
		prefix.want("delete a/1")
		key.want("delete a/1")
		if got := key.read(); got != "heartbeat" {
			t.Errorf("an idle stream sends %q", got)
		}

		for _, request := range []string{`{"key":""}`, `{"key":"a","prefix":"a"}`, `{"limit":1}`} {
			p.follow("dht.any.follow", request).want("400")
		}
	})
}

func TestGateway_NodeDown(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	cluster := dhttest.NewCluster(t, 2, func(c *configs.Config) { c.Nodes[1].Rule = `prefix "2"` })
	putAll(t, clientOf(t, cluster), map[string]string{"1": "v"})
	p := plainClientOf(t, cluster.Nodes[0])

	// While a peer is starting, a node that has just started itself leaves the queue group, until its next check.
	cluster.Nodes[1].Stop()
	needs.Eventually(t, func() error {
		_, err := p.conn.Request("dht.any.get", []byte(`{"key":"1"}`), needs.Patience)
		return err
	})

	p.want("dht.any.keys", `{}`, "503, owner-offline")
	f := p.follow("dht.any.follow", `{"prefix":"2"}`)
	f.want("behind")

	cluster.Nodes[1].Start()
	f.want("current")

	cluster.Nodes[0].Stop()
	f.want("503")
}

// Streams of the same keys share a subscription. One that joins it during an outage learns of that, and one that joins
// later gets what has changed before.
func TestGateway_WorkersJoinDuringOutage(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	cluster := dhttest.NewCluster(t, 2, func(c *configs.Config) { c.Nodes[1].Rule = `prefix "2"` })
	c := clientOf(t, cluster)
	p := plainClientOf(t, cluster.Nodes[0])
	putAll(t, c, map[string]string{"2/a": "v"})

	cluster.Nodes[1].Stop()
	needs.Eventually(t, func() error { // see TestGateway_NodeDown
		_, err := p.conn.Request("dht.any.get", []byte(`{"key":"1"}`), needs.Patience)
		return err
	})
	first := p.follow("dht.any.follow", `{"prefix":"2/"}`)
	first.want("behind")
	during := p.follow("dht.any.follow", `{"prefix":"2/"}`)
	during.want("behind")

	cluster.Nodes[1].Start()
	first.want("put 2/a v", "current")
	during.want("put 2/a v", "current")
	putAll(t, c, map[string]string{"2/b": "v"})
	after := p.follow("dht.any.follow", `{"prefix":"2/"}`)
	after.want("put 2/a v", "put 2/b v", "current")

	putAll(t, c, map[string]string{"2/c": "v"})
	first.want("put 2/b v", "put 2/c v")
	during.want("put 2/b v", "put 2/c v")
	after.want("put 2/c v")
}

func TestGateway_PacesFirstValues(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	cluster := dhttest.NewCluster(t, 1)
	value := strings.Repeat("v", 1_000_000)
	for i := range 10 {
		putAll(t, clientOf(t, cluster), map[string]string{fmt.Sprint(i): value})
	}

	begun := time.Now()
	f := plainClientOf(t, cluster.Nodes[0]).follow("dht.any.follow", "")
	// The keys have no order: the event of the last put may still reach the stream, ahead of the listing.
	missing := map[string]bool{}
	for i := range 10 {
		missing[fmt.Sprint("put ", i, " ", value)] = true
	}
	for len(missing) > 0 {
		got := f.next()
		if !missing[got] && got != "behind" {
			t.Fatalf("got %.100q while %d values are missing", got, len(missing))
		}
		delete(missing, got)
	}
	if took := time.Since(begun); took < 2*time.Second {
		t.Errorf("10 MB took only %v", took)
	}
}

// A stream ends when its inbox has no subscriber, which makes room for another.
func TestGateway_LimitOnStreams(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	test := func(t *testing.T, url string) {
		p := newPlainClient(t, client.Options{Servers: []string{url}})
		var last *follower
		var answering *nats.Subscription
		for range 100 {
			last = p.follow("dht.any.follow", "")
			answering = p.answerHeartbeats(last)
			last.want("current")
		}
		p.follow("dht.any.follow", "").want("503")

		if err := errors.Join(last.inbox.Unsubscribe(), answering.Unsubscribe()); err != nil {
			t.Fatal(err)
		}
		needs.Eventually(t, func() error {
			if got := p.follow("dht.any.follow", "").next(); got != "current" {
				return fmt.Errorf("a further stream begins with %s", got)
			}
			return nil
		})
	}

	t.Run("embedded server", func(t *testing.T) { test(t, dhttest.NewCluster(t, 1).Nodes[0].NATS) })
	t.Run("outside server", func(t *testing.T) {
		server, err := broker.Open(t.Context(), broker.Options{Name: "outside", Listen: "127.0.0.1:0"})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = server.Close() })
		one := events.Cluster{Name: "one", Epoch: 1, Copies: 1, Nodes: []events.Member{{Name: "n", Rule: "otherwise"}}}
		hosttest.Cluster(t, one, server.URL())
		test(t, server.URL())
	})
}

func TestGateway_Rights(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	l := newSecured(t)
	if err := l.Filled(t.Context()); err != nil {
		t.Fatal(err)
	}
	as := func(user string) plainClient {
		return newPlainClient(t, l.optionsOf(user))
	}
	writer, alice := as("writer"), as("alice")
	writer.want("dht.any.put", `{"key":"alice/k","value":"a"}`+"\n"+`{"key":"k","value":"v"}`, "stored, stored")

	// A user who is limited to some keys gets only those.
	if keys, _ := alice.list("dht.user.alice.any.keys", "{}"); len(keys) != 1 || keys[0].Key != "alice/k" {
		t.Errorf("alice lists %+v", keys)
	}
	alice.want("dht.user.alice.any.keys", `{"prefix":"k"}`, "409, refused")
	alice.follow("dht.user.alice.any.follow", `{}`).want("put alice/k a", "current")
	alice.follow("dht.user.alice.any.follow", `{"key":"k"}`).want("409")
	alice.follow("dht.user.alice.any.follow", `{"prefix":"k"}`).want("409")

	// Nobody can direct values at another user who may not read them, and alice at nobody else.
	direct := func(from plainClient, subject string, to plainClient) *follower {
		if err := to.conn.Flush(); err != nil {
			t.Fatal(err)
		}
		if err := from.conn.PublishRequest(subject, to.inbox.Subject, nil); err != nil {
			t.Fatal(err)
		}
		return &follower{t: t, inbox: to.inbox}
	}
	for _, op := range []string{"keys", "follow"} {
		direct(writer, "dht.any."+op, as("monitor")).want("409")
		direct(alice, "dht.user.alice.any."+op, as("reader")).want("409")
	}
	direct(writer, "dht.any.follow", as("alice")).want("put alice/k a", "current")

	// A reply must not become a request: this page would be published as an event.
	forged := "dht.event.linux.forged"
	seen, err := writer.conn.SubscribeSync(forged)
	if err != nil {
		t.Fatal(err)
	}
	if err := writer.conn.PublishRequest("dht.any.follow", forged, []byte("bad")); err != nil {
		t.Fatal(err)
	}
	writer.follow("dht.any.follow", "bad").want("400") // the node handles a subject in order
	if n, _, _ := seen.Pending(); n > 0 {
		t.Errorf("the node has replied to %s", forged)
	}
}

// On an outside server a client stays connected when the cluster changes its user. Its stream must end nevertheless.
func TestGateway_RightsAreRechecked(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	server, err := broker.Open(t.Context(), broker.Options{Name: "outside", Listen: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Close() })

	one := events.Cluster{Name: "one", Epoch: 1, Copies: 1, Nodes: []events.Member{{Name: "n", Rule: "otherwise"}}}
	config := hosttest.Config(one, server.URL(), t.TempDir())
	config.Users = t.TempDir() + "/users.toml"
	saveBob := func(keys ...string) {
		const hash = "$2a$04$abcdefghijklmnopqrstuuabcdefghijklmnopqrstuvwxyz01234"
		bob := access.Account{Name: "bob", Role: access.Reader, Keys: keys, Hash: hash}
		admin := access.Account{Name: "admin", Role: access.Admin, Hash: hash}
		if err := configs.SaveUsers(config.UsersFile(), []access.Account{admin, bob}); err != nil {
			t.Fatal(err)
		}
	}
	saveBob()
	nodes, err := hosttest.Start(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { hosttest.Close(t, nodes["n"]) })

	inbox := []nats.Option{nats.CustomInboxPrefix(access.Inbox("bob"))}
	f := newPlainClient(t, client.Options{Servers: []string{server.URL()}, NATS: inbox}).follow("dht.any.follow", "")
	f.want("current")

	saveBob("bob/")
	nodes["n"].Reload()
	f.want("409")
}
