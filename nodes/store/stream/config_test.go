package stream

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

func TestWeaknesses(t *testing.T) {
	safe := jetstream.StreamConfig{Replicas: 3, Discard: jetstream.DiscardNew, MaxBytes: 1 << 20, MaxMsgs: 9}
	state := jetstream.StreamState{Bytes: 1 << 19, Msgs: 7}
	if got := weaknesses(&safe, &state); len(got) > 0 {
		t.Errorf("a safe configuration has the weaknesses %q, want none", got)
	}
	for want, change := range map[string]func(*jetstream.StreamConfig){
		"one replica":             func(c *jetstream.StreamConfig) { c.Replicas = 1 },
		"it uses memory storage":  func(c *jetstream.StreamConfig) { c.Storage = jetstream.MemoryStorage },
		"max_age is 1h0m0s":       func(c *jetstream.StreamConfig) { c.MaxAge = time.Hour },
		"max_bytes is 1048576":    func(c *jetstream.StreamConfig) { c.Discard, c.MaxMsgs = jetstream.DiscardOld, 0 },
		"max_msgs is 9":           func(c *jetstream.StreamConfig) { c.Discard, c.MaxBytes = jetstream.DiscardOld, 0 },
		"retention is Interest":   func(c *jetstream.StreamConfig) { c.Retention = jetstream.InterestPolicy },
		"512 KiB of 600 KiB":      func(c *jetstream.StreamConfig) { c.MaxBytes = 600 << 10 },
		"it grows without bound":  func(c *jetstream.StreamConfig) { c.DenyPurge = true },
		"7 of 8 are in use":       func(c *jetstream.StreamConfig) { c.MaxMsgs = 8 },
		"max_msgs_per_subject":    func(c *jetstream.StreamConfig) { c.MaxMsgsPerSubject = 1 },
		"longer values":           func(c *jetstream.StreamConfig) { c.MaxMsgSize = 100_000 },
		"before they are on disk": func(c *jetstream.StreamConfig) { c.PersistMode = jetstream.AsyncPersistMode },
		"it is sealed":            func(c *jetstream.StreamConfig) { c.Sealed = true },
		"no_ack":                  func(c *jetstream.StreamConfig) { c.NoAck = true },
		"max_consumers":           func(c *jetstream.StreamConfig) { c.MaxConsumers = 1 },
	} {
		c := safe
		change(&c)
		if got := weaknesses(&c, &state); len(got) != 1 || !strings.Contains(got[0], want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
