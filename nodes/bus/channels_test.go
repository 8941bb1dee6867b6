package bus_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/bus"
)

// NATS clients hear what Redis clients publish, and the other way round; nobody hears himself.
func TestChannels_WithNATSClients(t *testing.T) {
	b := openBroker(t)
	subjects := events.NewSubjects("")
	one, other := bus.NewChannels(connect(t, b), subjects), bus.NewChannels(connect(t, b), subjects)
	t.Cleanup(func() { one.Close(); other.Close() })
	type message struct{ to, channel, text string }
	heard := make(chan message, 16)
	for to, c := range map[string]*bus.Channels{"one": one, "other": other} {
		stop, err := c.Listen(func(channel, text []byte) { heard <- message{to, string(channel), string(text)} })
		if err != nil {
			t.Fatal(err)
		}
		defer stop()
	}
	byHand := connect(t, b)
	raw, err := byHand.SubscribeSync("dht.channel.news.*")
	if err != nil || byHand.Flush() != nil {
		t.Fatal(err)
	}
	if err := one.Publish([]byte("news.a b"), []byte("hello")); err != nil {
		t.Fatal(err)
	}
	if got, want := <-heard, (message{"other", "news.a b", "hello"}); got != want {
		t.Errorf("heard %v, want %v", got, want)
	}
	if m, err := raw.NextMsg(time.Minute); err != nil || m.Subject != "dht.channel.news.a%20b" || string(m.Data) != "hello" {
		t.Errorf("a NATS client hears %v, %v", m, err)
	}
	if err := byHand.Publish("dht.channel.büro", []byte("hi")); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if got := <-heard; got.channel != "büro" || got.text != "hi" {
			t.Errorf("from a NATS client it hears %v", got)
		}
	}
	if err := one.Publish([]byte(strings.Repeat("x", 5000)), nil); !errors.Is(err, events.ErrTooLarge) {
		t.Errorf("a name that no subject can have: %v", err)
	}
	if err := one.Publish([]byte("x"), make([]byte, 2<<20)); !errors.Is(err, events.ErrTooLarge) {
		t.Errorf("a message that is too long: %v", err)
	}
	if one.Close(); !errors.Is(one.Publish([]byte("x"), nil), events.ErrUnreachable) {
		t.Error("it publishes after its end")
	}
	select {
	case m := <-heard:
		t.Errorf("more is heard: %v", m)
	default:
	}
}
