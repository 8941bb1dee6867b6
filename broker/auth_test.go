package broker_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nkeys"

	"dht/broker"
)

// accounts authenticates bob, who may only publish to "ask", and the holder of key, who may do everything.
func accounts(key string) func(broker.Credentials) (broker.Permissions, error) {
	return func(c broker.Credentials) (broker.Permissions, error) {
		switch {
		case c.User == "bob" && c.Password == "secret":
			return broker.Permissions{Publish: []string{"ask"}, Subscribe: []string{"_INBOX.bob.>"}}, nil
		case c.Nkey == key:
			return broker.Permissions{Publish: []string{">"}, Subscribe: []string{">"}}, nil
		}
		return broker.Permissions{}, errors.New("unknown user")
	}
}

func TestBroker_JetStreamWithUsers(t *testing.T) {
	t.Parallel()
	b := open(t, broker.Options{Name: "secured", Storage: broker.Storage{Folder: t.TempDir()},
		Authenticate: accounts("no key")})
	js, err := jetstream.New(connect(t, b, b.InProcess()))
	if err != nil {
		t.Fatal(err)
	}
	stream := jetstream.StreamConfig{Name: "asked", Subjects: []string{"ask"}}
	if _, err := js.CreateStream(t.Context(), stream); err != nil {
		t.Fatal(err)
	}
	bob := connect(t, b, nats.UserInfo("bob", "secret"), nats.CustomInboxPrefix("_INBOX.bob"))
	if ack, err := bob.Request("ask", nil, time.Minute); err != nil || !strings.Contains(string(ack.Data), `"seq":1`) {
		t.Errorf("the acknowledgement of a user's message is %v, %v; want sequence 1", ack, err)
	}
	if stranger, err := nats.Connect(b.URL()); !errors.Is(err, nats.ErrAuthorization) {
		stranger.Close()
		t.Errorf("connecting without a login: got %v, want %v", err, nats.ErrAuthorization)
	}
}

// The broker accepts a password, an nkey and a connection from its own process, and nothing else.
func TestBroker_Authentication(t *testing.T) {
	pair, err := nkeys.CreateUser()
	if err != nil {
		t.Fatal(err)
	}
	public, _ := pair.PublicKey()
	b := open(t, broker.Options{Name: "secured", Authenticate: accounts(public)})
	forged := func([]byte) ([]byte, error) { return make([]byte, 64), nil }
	for name, test := range map[string]struct {
		opt      nats.Option
		accepted bool
	}{
		"no login":                 {nats.Name("x"), false},
		"a wrong password":         {nats.UserInfo("bob", "x"), false},
		"a wrong token":            {nats.Token("x"), false},
		"a password":               {nats.UserInfo("bob", "secret"), true},
		"a key":                    {nats.Nkey(public, pair.Sign), true},
		"a forged signature":       {nats.Nkey(public, forged), false},
		"an in-process connection": {b.InProcess(), true},
	} {
		nc, err := nats.Connect(b.URL(), test.opt)
		if (err == nil) != test.accepted {
			t.Errorf("%s: Connect returned the wrong result: %v", name, err)
		}
		if err == nil {
			nc.Close()
		}
	}
}

func TestBroker_Permissions(t *testing.T) {
	b := open(t, broker.Options{Name: "secured", Authenticate: accounts("")})
	refused, reconnected := make(chan error, 8), make(chan struct{}, 8)
	bob := connect(t, b, nats.UserInfo("bob", "secret"), nats.ReconnectWait(10*time.Millisecond),
		nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { refused <- err }),
		nats.ReconnectHandler(func(*nats.Conn) { reconnected <- struct{}{} }))
	if err := errors.Join(bob.Publish("ask", nil), bob.Publish("answer", nil), bob.Flush()); err != nil {
		t.Fatal(err)
	}
	if err := <-refused; !strings.Contains(err.Error(), `Publish to "answer"`) {
		t.Errorf("got %v, want a permission error for the forbidden subject", err)
	}
	b.Disconnect(func(user string) bool { return user != "bob" })
	b.Disconnect(func(user string) bool { return user == "bob" })
	<-reconnected
	if n := bob.Stats().Reconnects; n != 1 {
		t.Errorf("bob reconnected %d times, want 1", n)
	}
}
