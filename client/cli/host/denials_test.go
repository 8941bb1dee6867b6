package host_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/nodes/nodetest/needs"
)

// A write whose sender cannot get the reply has no effect. One that wants no reply is executed.
func TestAccess_WriteFromDefaultInbox(t *testing.T) {
	t.Parallel()
	l := newSecured(t)
	writer := l.logInToNATS(t, "writer")
	add := func(n int) []byte { return fmt.Appendf(nil, `{"key":"visits","update":"add","value":"%d"}`, n) }
	needs.Until(t, "the node serves", func() bool {
		_, err := writer.Request("dht.any.update", add(0), needs.Patience)
		return err == nil
	})

	for _, subject := range []string{"dht.any.update", "dht.any.commit", "dht.update"} {
		err := errors.Join(writer.PublishRequest(subject, nats.NewInbox(), add(1000)), writer.Publish(subject, add(1)))
		if err != nil || writer.Flush() != nil {
			t.Fatal(err)
		}
	}

	// The node's own process has an inbox without a user too.
	embedded, err := l.Connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer embedded.Close()
	if err := embedded.Commit(t.Context(), client.AddEntry([]byte("visits"), 30)); err != nil {
		t.Fatal(err)
	}

	needs.Eventually(t, func() error {
		reply, err := writer.Request("dht.any.get", []byte(`{"key":"visits"}`), needs.Patience)
		if err == nil && !strings.HasSuffix(string(reply.Data), "\n33") {
			return fmt.Errorf("got %s, want 33", reply.Data)
		}
		return err
	})
}

// The operator learns which user was refused a subject, but not of the probes of dht's own clients.
func TestAccess_DenialsAreCounted(t *testing.T) {
	t.Parallel()
	l := newSecured(t)
	for _, user := range []string{"alice", "reader", "monitor"} {
		conn := l.logInToNATS(t, user)
		conn.SetErrorHandler(func(*nats.Conn, *nats.Subscription, error) {})
		_ = errors.Join(conn.Publish("dht.info", nil), conn.Publish("dht.node.linux.apply", nil), conn.Flush())
	}

	writer := l.logInToNATS(t, "writer")
	writer.SetErrorHandler(func(*nats.Conn, *nats.Subscription, error) {})
	_, err := writer.SubscribeSync(nats.NewInbox())
	err = errors.Join(err, writer.Publish("alerts.smoke", nil), writer.Publish("alerts.smoke", nil), writer.Flush())
	if err != nil {
		t.Fatal(err)
	}

	var got []string
	for _, c := range l.Info().Refusals {
		got = append(got, fmt.Sprint(c.User, " ", c.Reason, " ", c.Count))
	}
	if want := []string{"writer inbox 1", "writer subject 2"}; !slices.Equal(got, want) {
		t.Errorf("the refusals are %q, want %q", got, want)
	}
}

// Only dht's own client probes dht's subjects. For any other, a refusal there is a request that has failed.
func TestAccess_DenialsOnOwnSubjects(t *testing.T) {
	t.Parallel()
	l := newSecured(t)
	for user, name := range map[string]string{"reader": "shop", "monitor": "dht client"} {
		conn, err := nats.Connect(l.NATSAddr(), nats.Secure(l.tls), nats.UserInfo(user, passwordOf(user)),
			nats.Name(name), nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()

		_, err = conn.SubscribeSync("orders.>")
		if err := errors.Join(err, conn.Publish("dht.any.put", nil), conn.Flush()); err != nil {
			t.Fatal(err)
		}
	}

	var got []string
	for _, c := range l.Info().Refusals {
		got = append(got, fmt.Sprint(c.User, " ", slices.Sorted(slices.Values(c.Commands))))
	}
	slices.Sort(got)
	if want := []string{"monitor [SUB]", "reader [PUB SUB]"}; !slices.Equal(got, want) {
		t.Errorf("the refusals are %q, want %q", got, want)
	}
}
