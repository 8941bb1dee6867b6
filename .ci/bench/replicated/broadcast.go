package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"sync"

	"github.com/nats-io/nats.go"
)

// broadcaster is a plain NATS client, without dht's library. It publishes each request to all nodes, and combines
// their answers as docs/reference/messages.md describes, for a cluster in which no key is moving.
type broadcaster struct {
	conn   *nats.Conn
	inbox  string // the prefix of all reply subjects
	copies int

	mu      sync.Mutex
	sent    int
	waiting map[string]chan *nats.Msg // by reply subject
}

// maxNodes is how many answers a request has room for.
const maxNodes = 16

func newBroadcaster(addr string, copies int) (*broadcaster, error) {
	conn, err := nats.Connect("nats://" + addr)
	if err != nil {
		return nil, err
	}

	b := &broadcaster{conn: conn, inbox: nats.NewInbox(), copies: copies, waiting: map[string]chan *nats.Msg{}}
	_, err = conn.Subscribe(b.inbox+".*", func(m *nats.Msg) {
		b.mu.Lock()
		defer b.mu.Unlock()
		select {
		case b.waiting[m.Subject] <- m:
		default: // the request has ended
		}
	})
	return b, err
}

func (b *broadcaster) Put(ctx context.Context, key, value []byte) error {
	_, err := b.request(ctx, "dht.put", key, value, 1)
	return err
}

func (b *broadcaster) Get(ctx context.Context, key []byte) ([]byte, error) {
	return b.request(ctx, "dht.get", key, nil, b.copies/2+1)
}

func (b *broadcaster) Delete(ctx context.Context, key []byte) error {
	_, err := b.request(ctx, "dht.delete", key, nil, 1)
	return err
}

// request returns the value of the first answer whose version the needed number of owners have reported. The key must
// be printable ASCII.
func (b *broadcaster) request(ctx context.Context, subject string, key, value []byte, needed int) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	reply, answers := b.begin()
	defer b.end(reply)

	if err := b.conn.PublishRequest(subject, reply, fmt.Appendf(nil, "{\"key\":%q}\n%s", key, value)); err != nil {
		return nil, err
	}

	owners := map[string]int{} // by version
	for {
		var m *nats.Msg
		select {
		case m = <-answers:
		case <-ctx.Done():
			return nil, ctx.Err()
		}

		var answer struct{ Status, Version, Error string }
		head, value, _ := bytes.Cut(m.Data, []byte("\n"))
		if err := json.Unmarshal(head, &answer); err != nil {
			return nil, err
		}

		switch answer.Status {
		case "not-stored", "left":
		case "stored", "found", "absent", "deleted":
			owners[answer.Version]++
			if owners[answer.Version] == needed {
				return value, nil
			}
		default:
			return nil, fmt.Errorf("%s: %s", answer.Status, answer.Error)
		}
	}
}

// begin returns a new reply subject, and the channel of its answers.
func (b *broadcaster) begin() (reply string, answers chan *nats.Msg) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.sent++
	reply = fmt.Sprint(b.inbox, ".", b.sent)
	b.waiting[reply] = make(chan *nats.Msg, maxNodes)
	return reply, b.waiting[reply]
}

func (b *broadcaster) end(reply string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.waiting, reply)
}
