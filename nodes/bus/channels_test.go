package bus_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/bus"
	"dht/nodes/published"
)

// Messages pass between NATS clients and the nodes' channels in both directions. A node does not receive its own.
func TestChannels_WithNATSClients(t *testing.T) {
	b := openBroker(t)
	subjects := events.NewSubjects("")
	one, other := bus.NewChannels(connect(t, b), subjects), bus.NewChannels(connect(t, b), subjects)
	t.Cleanup(func() { one.Close(); other.Close() })
	type message struct{ to, channel, text string }
	received := make(chan message, 16)
	for to, c := range map[string]*bus.Channels{"one": one, "other": other} {
		stop, err := c.Listen(func(channel, text []byte) { received <- message{to, string(channel), string(text)} },
			func(loss published.Loss) { t.Errorf("%s reports a loss: %s", to, loss.Why) })
		if err != nil {
			t.Fatal(err)
		}
		defer stop()
	}
	plain := connect(t, b)
	raw, err := plain.SubscribeSync("dht.channel.news.*")
	if err != nil || plain.Flush() != nil {
		t.Fatal(err)
	}
	if err := one.Publish([]byte("news.a b"), []byte("hello")); err != nil {
		t.Fatal(err)
	}
	if got, want := <-received, (message{"other", "news.a b", "hello"}); got != want {
		t.Errorf("received %v, want %v", got, want)
	}
	if m, err := raw.NextMsg(time.Minute); err != nil || m.Subject != "dht.channel.news.a%20b" || string(m.Data) != "hello" {
		t.Errorf("the NATS client received %v, %v; want hello on the escaped subject", m, err)
	}
	if err := plain.Publish("dht.channel.büro", []byte("hi")); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if got := <-received; got.channel != "büro" || got.text != "hi" {
			t.Errorf("received %v from the NATS client, want hi on büro", got)
		}
	}
	if err := one.Publish([]byte(strings.Repeat("x", 5000)), nil); !errors.Is(err, events.ErrTooLarge) {
		t.Errorf("a name too long for a subject: got %v, want ErrTooLarge", err)
	}
	if err := one.Publish([]byte("x"), make([]byte, 2<<20)); !errors.Is(err, events.ErrTooLarge) {
		t.Errorf("a message that is too long: got %v, want ErrTooLarge", err)
	}
	if one.Close(); !errors.Is(one.Publish([]byte("x"), nil), events.ErrUnreachable) {
		t.Error("Publish after Close did not return ErrUnreachable")
	}
	select {
	case m := <-received:
		t.Errorf("unexpected message %v", m)
	default:
	}
}
