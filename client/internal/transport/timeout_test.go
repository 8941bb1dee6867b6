package transport

import (
	"context"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"dht/broker/network"
	"dht/nodes/nodetest/needs"
)

// slowLogin accepts every client after a delay, as a busy server does that checks a password.
type slowLogin time.Duration

func (delay slowLogin) Check(server.ClientAuthentication) bool {
	time.Sleep(time.Duration(delay))
	return true
}

func startSlowServer(t *testing.T, login time.Duration) (addr string) {
	t.Helper()
	if testing.Short() {
		t.Skip("outlasts a default timeout")
	}
	t.Parallel()
	return startServer(t, login)
}

// startServer starts a NATS server that takes the given time for each login.
func startServer(t *testing.T, login time.Duration) (addr string) {
	t.Helper()
	s, err := server.NewServer(&server.Options{Host: "127.0.0.1", Port: server.RANDOM_PORT, NoSigs: true,
		CustomClientAuthentication: slowLogin(login), AuthTimeout: needs.Patience.Seconds()})
	if err != nil {
		t.Fatal(err)
	}
	s.Start()
	t.Cleanup(func() { s.Shutdown(); s.WaitForShutdown() })
	if !s.ReadyForConnections(needs.Patience) {
		t.Fatal("the server does not start")
	}
	return s.Addr().String()
}

func TestDialNATS_TimeoutAppliesToTheHandshake(t *testing.T) {
	conn, err := DialNATS(t.Context(), []string{startSlowServer(t, 1500*time.Millisecond)}, nil, needs.Patience)
	if err != nil {
		t.Fatal(err)
	}
	conn.Close()
}

func TestSubscribed_WaitsForTheTimeoutOfTheDial(t *testing.T) {
	link := network.Open(t, startSlowServer(t, 0), 0)
	conn, err := DialNATS(t.Context(), []string{link.Addr()}, nil, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	link.Freeze()
	ctx, cancel := context.WithTimeout(t.Context(), flushTimeout*5/4)
	defer cancel()
	if err := Subscribed(ctx, conn); err == nil || ctx.Err() == nil {
		t.Errorf("Subscribed returns %v while its context is %v, want it to wait for the context", err, ctx.Err())
	}
}
