package moment

import (
	"context"
	"crypto/rand"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"time"

	"dht/client/internal/past"
	"dht/events"
	"dht/events/util/backoff"
	"dht/events/util/sleep"
)

// Send delivers the body of a request to [Server.Serve], and returns its result.
type Send func(ctx context.Context, body []byte) ([]byte, error)

// remote is the [Source] of a session on a node.
type remote struct {
	ctx      context.Context
	send     Send
	maxBytes int // of a reply

	request request // the next one
	size    past.BatchSizer
	unread  []byte
	in      *gob.Decoder
}

// Open begins a session, which lasts at most as long as ctx. maxBytes limits each reply.
func Open(ctx context.Context, send Send, maxBytes int) (Source, error) {
	r := &remote{ctx: ctx, send: send, maxBytes: maxBytes, request: request{Session: rand.Text()}}
	r.in = gob.NewDecoder(r)
	if err := r.readStep(func(element) bool { return true }); err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}

func (r *remote) Touched(visit func(key []byte)) error {
	r.request.Checks++
	return r.readStep(func(e element) bool {
		visit(e.Key)
		return true
	})
}

func (r *remote) Past([][]byte) iter.Seq2[events.Record, error] {
	return func(yield func(events.Record, error) bool) {
		r.request.Past = true
		err := r.readStep(func(e element) bool {
			return yield(events.Record{Key: e.Key, Value: e.Value, Version: e.Version, Expires: e.Expires}, nil)
		})
		if err != nil {
			yield(events.Record{}, err)
		}
	}
}

// Close tries to free the node's session, which otherwise expires.
func (r *remote) Close() {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.ctx), time.Second)
	defer cancel()
	r.request.Close = true
	_, _ = r.exchange(ctx)
}

// readStep calls visit for each element of the current step, until that returns false.
func (r *remote) readStep(visit func(element) bool) error {
	for {
		var e element
		switch err := r.in.Decode(&e); {
		case err != nil:
			return fmt.Errorf("read history through a node: %w", err)
		case e.Error != "":
			return errors.New(e.Error)
		case e.End, !visit(e):
			return nil
		}
	}
}

// Read returns the next bytes of the stream, and polls the node until it has some.
func (r *remote) Read(p []byte) (int, error) {
	for attempt := 0; len(r.unread) == 0; attempt++ {
		if attempt > 0 {
			if err := sleep.For(r.ctx, backoff.Delay(2*time.Millisecond, 200*time.Millisecond, attempt)); err != nil {
				return 0, err
			}
		}

		start := time.Now()
		r.request.MaxBytes = min(r.size.Bytes(), r.maxBytes)
		part, err := r.exchange(r.ctx)
		if err != nil {
			return 0, err
		}
		r.size.Adapt(len(part), time.Since(start))
		r.request.Offset += len(part)
		r.unread = part
	}

	n := copy(p, r.unread)
	r.unread = r.unread[n:]
	return n, nil
}

func (r *remote) exchange(ctx context.Context) ([]byte, error) {
	body, _ := json.Marshal(r.request) // its types cannot fail
	return r.send(ctx, body)
}
