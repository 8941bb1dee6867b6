package transport

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/nodes/nodetest/needs"
)

func TestBus_ResendsOnlyOnAnotherConnection(t *testing.T) {
	needs.VirtualTime(t, func(t *testing.T) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		s, err := server.NewServer(&server.Options{DontListen: true, NoSigs: true, NoSystemAccount: true})
		must(err)
		s.Start()
		defer s.Shutdown()
		conn, err := nats.Connect("", nats.InProcessServer(s), nats.ReconnectWait(time.Millisecond))
		must(err)
		bus, err := NewBus(conn, true, events.NewSubjects(""))
		must(err)
		defer bus.Close()

		transmissions := func(meanwhile func()) int {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			text, result := func() []byte { return []byte("{}") }, make(chan int)
			go func() {
				m := Message{Op: events.OpGet, Text: text, Again: text, ResendAfter: time.Hour}
				sent, _ := bus.Ask(ctx, "linux", m, func([]byte) bool { return true })
				result <- sent
			}()
			synctest.Wait()
			meanwhile()
			return <-result
		}
		if n := transmissions(bus.onReconnect); n != 1 {
			t.Errorf("sent %d times after a late notification, want once", n)
		}
		if n := transmissions(func() { bus.onReconnect(); synctest.Wait(); must(conn.ForceReconnect()) }); n != 2 {
			t.Errorf("sent %d times after a reconnect, want twice", n)
		}
	})
}
