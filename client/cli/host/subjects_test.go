package host_test

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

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
