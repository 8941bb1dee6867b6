package host_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/client/monitor"
	"dht/events"
	"dht/nodes/access"
	"dht/nodes/nodetest/needs"
)

func (l securedNode) logInToNATS(t *testing.T, user string) *nats.Conn {
	t.Helper()
	conn, err := nats.Connect(l.NATSAddr(), nats.Secure(l.tls), nats.UserInfo(user, passwordOf(user)),
		nats.CustomInboxPrefix(access.Inbox(user)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	return conn
}

// A login serves requests on its own subjects. No other user can make a node publish there.
func TestAccess_OwnSubjects(t *testing.T) {
	t.Parallel()
	l := newSecured(t)
	alice := l.logInToNATS(t, "alice")
	own, err := alice.SubscribeSync("alice.>")
	if err != nil || alice.Flush() != nil {
		t.Fatal(err)
	}

	// The node answers a client's requests in order, so it has handled the first when the second has a reply.
	reader := l.logInToNATS(t, "reader")
	needs.Until(t, "the node serves", func() bool {
		_ = reader.PublishRequest("dht.any.get", "alice.forged", []byte(`{"key":"k"}`))
		_, err := reader.Request("dht.any.get", []byte(`{"key":"k"}`), needs.Patience)
		return err == nil
	})

	writer := l.logInToNATS(t, "writer")
	check := []byte(`{"key":"k","update":"check","if":"absent"}`)
	_ = writer.PublishRequest("dht.any.commit", "alice.forged", []byte(`not a commit`))
	if _, err := writer.Request("dht.any.commit", check, needs.Patience); err != nil {
		t.Fatal(err)
	}

	replies, _ := alice.SubscribeSync(access.Inbox("alice") + ".reply")
	_ = alice.PublishRequest("alice.price", replies.Subject, nil)
	request, err := own.NextMsg(needs.Patience)
	if err != nil || request.Subject != "alice.price" {
		t.Fatalf("got %v, %v; want alice's own request", request, err)
	}
	_ = request.Respond([]byte("42"))
	if reply, err := replies.NextMsg(needs.Patience); err != nil || string(reply.Data) != "42" {
		t.Errorf("got the reply %v, %v", reply, err)
	}
}

// A commit with one key that the user may not write changes no key.
func TestAccess_Commit(t *testing.T) {
	t.Parallel()
	alice := newSecured(t).logInToNATS(t, "alice")
	commit := func(entries ...string) (reply string) {
		needs.Until(t, "the node serves", func() bool {
			m, err := alice.Request("dht.user.alice.any.commit", []byte(strings.Join(entries, "\n")), needs.Patience)
			if err == nil {
				reply = string(m.Data)
			}
			return err == nil
		})
		return reply
	}

	const create = `{"key":"alice/a","update":"set","if":"absent","value":"v"}`
	for _, foreign := range []string{`{"key":"bob/a","update":"delete"}`, `{"key":"bob/a","update":"check","if":"absent"}`} {
		if got := commit(create, foreign); !strings.Contains(got, `"permission"`) {
			t.Errorf("with %s: got %s, want it refused", foreign, got)
		}
	}
	if got := commit(create); !strings.Contains(got, `"stored"`) {
		t.Errorf("got %s, want it stored", got)
	}
}

// A commit that the NATS server or a node denies is reported as refused, not as unknown.
func TestAccess_CommitByReader(t *testing.T) {
	t.Parallel()
	l := newSecured(t)
	for _, route := range []client.Route{client.RouteAuto, client.RouteAddressed} {
		commit := func(user, second string) error {
			o := l.optionsOf(user)
			o.Route = route
			c, err := client.Connect(o)
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			return c.Commit(t.Context(), client.DeleteEntry([]byte("alice/a")), client.DeleteEntry([]byte(second)))
		}

		needs.Until(t, "a limited writer commits", func() bool { return commit("alice", "alice/b") == nil })
		if err := commit("reader", "alice/b"); !errors.Is(err, events.ErrPermission) {
			t.Errorf("route %q, a reader: got %v, want it refused", route, err)
		}
		if err := commit("alice", "bob/a"); !errors.Is(err, events.ErrPermission) {
			t.Errorf("route %q, another user's key: got %v, want it refused", route, err)
		}
	}
}

// The monitor shows a commit with its outcome, and history its author.
func TestAccess_CommitIsRecorded(t *testing.T) {
	t.Parallel()
	l := newSecured(t)
	admin, err := client.Connect(l.optionsOf("admin"))
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()
	conn, err := client.Dial(l.optionsOf("monitor"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	ctx, stop := context.WithTimeout(client.WithOperation(t.Context(), "shop"), needs.Patience)
	var writing sync.WaitGroup
	writing.Go(func() {
		// Nodes start publishing after a moment.
		for again := time.NewTicker(20 * time.Millisecond); ctx.Err() == nil; <-again.C {
			_ = admin.Commit(ctx, client.AddEntry([]byte("a"), 1), client.AddEntry([]byte("b"), 1))
		}
	})

	seen := errors.New("seen")
	filter, _ := monitor.NewFilter(events.NewSubjects(""), "")
	err = monitor.Watch(ctx, conn, filter, 0, func(line monitor.Line) error {
		if line.Commit != nil && len(line.Commit.Changes) == 2 && line.Outcome == events.StatusStored {
			return seen
		}
		return nil
	})
	stop()
	writing.Wait()
	if !errors.Is(err, seen) {
		t.Fatalf("the monitor showed no commit: %v", err)
	}

	needs.Until(t, "history has the commit's author", func() bool {
		h, err := admin.History(t.Context(), []byte("b"), 1)
		return err == nil && len(h.Revisions) > 0 && h.Revisions[0].Author.Command() == "shop"
	})
}
