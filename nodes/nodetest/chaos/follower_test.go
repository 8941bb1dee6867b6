//go:build unix

package chaos_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"iter"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"dht/client"
)

// follower is a plain NATS client that keeps a copy of some keys by dht.any.follow. It has the methods of a
// [client.Mirror] that the tests use.
type follower struct {
	conn    *nats.Conn
	restart atomic.Bool // it is to replace its stream

	mu        sync.Mutex // guards what follows
	values    map[string][]byte
	isCurrent bool
	heard     time.Time
	ended     error // why the last stream has ended
}

// newFollower follows prefix through node i, until the test ends.
func (c *cluster) newFollower(i int, prefix string) *follower {
	o := c.credentials.options()
	o.Servers = []string{"nats://" + c.addr(bus, i, i)}
	f := &follower{}
	var err error
	if !eventually(c.t, startTimeout, func(context.Context) bool {
		f.conn, err = client.Dial(o)
		return err == nil
	}) {
		c.t.Fatal(err)
	}

	var running sync.WaitGroup
	running.Go(func() {
		for pause(c.t.Context(), 100*time.Millisecond) {
			err := f.readStream(c.t.Context(), prefix)
			f.mu.Lock()
			f.isCurrent = false
			f.ended = err
			f.mu.Unlock()
		}
	})
	c.t.Cleanup(func() {
		f.conn.Close()
		running.Wait()
	})
	return f
}

// readStream requests a stream, and applies its messages until it fails.
func (f *follower) readStream(ctx context.Context, prefix string) error {
	const maxSilence = 3 * time.Second
	inbox, err := f.conn.SubscribeSync(f.conn.NewInbox())
	if err != nil {
		return err
	}
	defer func() { _ = inbox.Unsubscribe() }()
	if err := f.conn.PublishRequest("dht.any.follow", inbox.Subject, []byte(`{"prefix":"`+prefix+`"}`)); err != nil {
		return err
	}

	values := map[string][]byte{}
	for seq := 1; ctx.Err() == nil && !f.restart.Swap(false); seq++ {
		m, err := inbox.NextMsg(maxSilence)
		if err != nil {
			return err
		}
		if err := f.apply(m.Data, seq, values); err != nil {
			return err
		}
	}
	return errors.New("it was restarted")
}

// apply applies message seq of a stream to values. Those become the follower's when the stream is current.
func (f *follower) apply(message []byte, seq int, values map[string][]byte) error {
	var head struct {
		Seq        int
		Event, Key string
	}
	line, value, _ := bytes.Cut(message, []byte("\n"))
	if json.Unmarshal(line, &head) != nil || head.Seq != seq || head.Event == "error" {
		return errors.New(string(line))
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	f.heard = time.Now()
	switch head.Event {
	case "put":
		values[head.Key] = value
	case "delete", "expire":
		delete(values, head.Key)
	case "current":
		f.values = values
		f.isCurrent = true
	case "behind":
		f.isCurrent = false
	}
	return nil
}

// Current reports false as soon as a heartbeat is overdue.
func (f *follower) Current() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.isCurrent && time.Since(f.heard) < 1500*time.Millisecond
}

func (f *follower) Err() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.ended
}

func (f *follower) Get(key []byte) ([]byte, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	value, ok := f.values[string(key)]
	return value, ok
}

func (f *follower) All() iter.Seq2[[]byte, []byte] {
	f.mu.Lock()
	values := maps.Clone(f.values)
	f.mu.Unlock()

	return func(yield func(key, value []byte) bool) {
		for key, value := range values {
			if !yield([]byte(key), value) {
				return
			}
		}
	}
}
