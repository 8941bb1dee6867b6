package broker_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"dht/broker"
)

// The broker reports who was refused which subject, whatever the client calls itself.
func TestBroker_ReportsDenials(t *testing.T) {
	denials := make(chan broker.Denial, 8)
	b := open(t, broker.Options{Name: "secured", Authenticate: accounts("no key"), Denied: func(d broker.Denial) {
		denials <- d
	}})
	const name = `100% " - "$G/user:alice`
	bob := connect(t, b, nats.UserInfo("bob", "secret"), nats.Name(name),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))

	_, err := bob.QueueSubscribeSync("_INBOX.x.*", "workers")
	if err := errors.Join(err, bob.Publish("ask", nil), bob.Publish("alerts.100%", nil), bob.Flush()); err != nil {
		t.Fatal(err)
	}

	for _, want := range []broker.Denial{{Subject: "_INBOX.x.*", Subscribe: true}, {Subject: "alerts.100%"}} {
		got := <-denials
		isBob := got.User == "bob" && strings.HasSuffix(got.Client, ":"+name) && strings.HasPrefix(got.Address, "127.")
		if !isBob || got.Subject != want.Subject || got.Subscribe != want.Subscribe {
			t.Errorf("got %+v, want bob's %+v", got, want)
		}
	}
}
