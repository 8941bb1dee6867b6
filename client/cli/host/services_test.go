package host_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/micro"

	"dht/client"
	"dht/client/dhttest"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

func subscribe(t *testing.T, conn *nats.Conn, subject string) *nats.Subscription {
	t.Helper()
	sub, err := conn.SubscribeSync(subject)
	if err == nil {
		err = client.Subscribed(t.Context(), conn, subject)
	}
	if err != nil {
		t.Fatal(err)
	}
	return sub
}

func nextMessage(t *testing.T, sub *nats.Subscription) *nats.Msg {
	t.Helper()
	m, err := sub.NextMsg(needs.Patience)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func TestServices_WhoHearsWhat(t *testing.T) {
	t.Parallel()
	l := newSecured(t)
	alice := l.logInToNATS(t, "alice")
	for _, c := range []struct{ subject, pattern, hearers string }{
		{"dht.public.alice.created", "dht.public.>", "admin alice reader writer"},
		{"alice.created", "alice.>", "admin alice"},
	} {
		subject, pattern, hearers := c.subject, c.pattern, c.hearers
		for _, user := range []string{"admin", "alice", "monitor", "reader", "writer"} {
			conn := l.logInToNATS(t, user)
			sub, _ := conn.SubscribeSync(pattern)
			mayHear := client.Subscribed(t.Context(), conn, pattern) == nil
			if mayHear != strings.Contains(hearers, user) {
				t.Errorf("%s may hear %s: %v", user, subject, mayHear)
			} else if mayHear && (alice.Publish(subject, []byte("7")) != nil || string(nextMessage(t, sub).Data) != "7") {
				t.Errorf("%s has not heard %s", user, subject)
			}
		}
	}
}

func TestServices_Ask(t *testing.T) {
	t.Parallel()
	l := newSecured(t)
	alice := l.logInToNATS(t, "alice")
	needs.Eventually(t, func() error {
		m, err := alice.Request("dht.ask.alice.writer.charge", nil, needs.Patience)
		if err == nil && !strings.Contains(m.Header.Get(micro.ErrorHeader), "no program of writer") {
			t.Errorf("without a service: got %v", m.Header)
		}
		return err
	})

	requests := subscribe(t, l.logInToNATS(t, "writer"), "dht.serve.writer.>")
	replies := subscribe(t, alice, alice.NewInbox())
	forged := nats.Header{"Dht-User": {"admin"}, "dht-user": {"admin"}, "Nats-Msg-Id": {"1"}, "Trace": {"t"}}
	for _, inbox := range []string{"_INBOX.reader.x", "reader.x", "dht.put", replies.Subject} {
		m := nats.Msg{Subject: "dht.ask.alice.writer.a.b", Reply: inbox, Header: forged, Data: []byte(inbox)}
		_ = alice.PublishMsg(&m)
	}

	m := nextMessage(t, requests)
	got := fmt.Sprint(m.Subject, " ", m.Header, " ", string(m.Data))
	if want := "dht.serve.writer.a.b map[Dht-User:[alice] Trace:[t]] " + replies.Subject; got != want {
		t.Errorf("got %s, want %s", got, want)
	}

	// Only the first reply is passed on.
	_ = m.RespondMsg(&nats.Msg{Header: nats.Header{micro.ErrorHeader: {"declined"}}, Data: []byte("first")})
	_ = m.Respond([]byte("second"))
	_ = alice.PublishRequest("dht.ask.alice.writer.c", replies.Subject, nil)
	_ = nextMessage(t, requests).Respond([]byte("next"))
	first, next := nextMessage(t, replies), nextMessage(t, replies)
	if string(first.Data) != "first" || first.Header.Get(micro.ErrorHeader) != "declined" || string(next.Data) != "next" {
		t.Errorf("got %s with %v, and then %s", first.Data, first.Header, next.Data)
	}

	_ = alice.Publish("dht.ask.alice.writer.note", nil)
	if m := nextMessage(t, requests); m.Reply != "" || m.Header.Get(events.UserHeader) != "alice" {
		t.Errorf("a message without a reply subject: got %+v", m)
	}
}

// One user cannot use up the relay, and a node that stops fails the requests that it has relayed.
func TestServices_UnansweredRequests(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	cluster := dhttest.NewCluster(t, 1)
	p := plainClientOf(t, cluster.Nodes[0])
	subscribe(t, p.conn, "dht.serve.mute.>")
	requests := subscribe(t, p.conn, "dht.serve.billing.>")

	// A request that is answered frees its place. One whose reply would be a request is dropped.
	const maxAsksOfUser = 4096
	_ = p.conn.PublishRequest("dht.ask.shop.billing.forged", "dht.put", nil)
	for range maxAsksOfUser + 1 {
		_ = p.conn.PublishRequest("dht.ask.shop.billing.x", p.inbox.Subject, nil)
		m := nextMessage(t, requests)
		if m.Subject != "dht.serve.billing.x" {
			t.Fatalf("%s was relayed", m.Subject)
		}
		_ = m.Respond(nil)
		nextMessage(t, p.inbox)
	}

	for range maxAsksOfUser {
		_ = p.conn.PublishRequest("dht.ask.shop.mute.x", "_INBOX.ignored", nil)
	}
	p.want("dht.ask.shop.mute.x", "", "503, busy")

	_ = p.conn.PublishRequest("dht.ask.other.billing.x", p.inbox.Subject, nil)
	nextMessage(t, requests)
	cluster.Nodes[0].Stop()
	if got := p.summarize(nextMessage(t, p.inbox)); !strings.HasSuffix(got, "unknown") {
		t.Errorf("got %s, want an unknown outcome", got)
	}
}

func TestServices_JobsAndLogsOverTCP(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	l := newSecured(t)
	admin := l.connect(t, "admin")
	putAll(t, admin, map[string]string{"alice/mail/1": `{"due":0}`, "bob/mail/1": `{"due":0}`})
	if err := admin.Commit(t.Context(), client.LogEntry([]byte("bob/log/"), nil)); err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		user, prefix     string
		takeErr, readErr error
	}{
		{"monitor", "bob/", events.ErrPermission, events.ErrPermission},
		{"reader", "bob/", events.ErrPermission, nil},
		{"alice", "bob/", events.ErrPermission, events.ErrPermission},
		{"alice", "alice/", nil, nil},
		{"writer", "bob/", nil, nil},
	} {
		o := client.Options{TLS: l.tls, User: c.user, Password: passwordOf(c.user), Timeout: needs.Patience}
		overTCP, err := client.ConnectTCP(t.Context(), l.TCPAddr().String(), o)
		if err != nil {
			t.Fatal(err)
		}

		if _, err := overTCP.Take(t.Context(), []byte(c.prefix+"mail/"), time.Hour); !errors.Is(err, c.takeErr) {
			t.Errorf("%s takes a job of %s: got %v, want %v", c.user, c.prefix, err, c.takeErr)
		}
		for _, err = range overTCP.ReadLog(t.Context(), client.Position{Log: c.prefix + "log/"}) {
			break
		}
		if !errors.Is(err, c.readErr) {
			t.Errorf("%s reads the log of %s: got %v, want %v", c.user, c.prefix, err, c.readErr)
		}
		overTCP.Close()
	}

	// A limited user learns only of its own queues and logs.
	for user, want := range map[string]string{"alice": "1 0", "admin": "2 1"} {
		nodes, err := l.connect(t, user).Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if info := nodes[0].Info; fmt.Sprint(len(info.Queues), len(info.Logs)) != want {
			t.Errorf("%s sees %+v and %+v, want so many: %s", user, info.Queues, info.Logs, want)
		}
	}
}
