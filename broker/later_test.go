package broker_test

import (
	"errors"
	"testing"

	"github.com/nats-io/nats.go"

	"dht/broker"
)

func TestAuthenticate_TryLaterIsNotAnAuthorizationError(t *testing.T) {
	b := open(t, broker.Options{Name: "starting", Authenticate: func(broker.Credentials) (broker.Permissions, error) {
		return broker.Permissions{}, broker.ErrTryLater
	}})
	conn, err := nats.Connect(b.URL(), nats.UserInfo("bob", "right"))
	if conn.Close(); err == nil || errors.Is(err, nats.ErrAuthorization) {
		t.Errorf("got %v, want a closed connection", err)
	}
}
