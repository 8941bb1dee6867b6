package moment

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"sync"
	"time"

	"github.com/zeebo/xxh3"

	"dht/client/internal/past"
	"dht/events"
	"dht/events/util/backoff"
	"dht/events/util/sleep"
)

// Send delivers the body of a request to the [Server.Serve] of one node, and returns its result.
type Send func(ctx context.Context, body []byte) ([]byte, error)

// Remote is the [History] that some nodes provide. It is not safe for concurrent use.
type Remote struct {
	Nodes    []Send // the preferred one first
	MaxBytes int    // of a reply

	holders []holder // the nodes that have issued a ticket, and have not failed since
}

type holder struct {
	send   Send
	ticket ticket
}

// wantedTickets allows for the failure of one node. A cluster with three copies survives no more.
const wantedTickets = 2

// Begin implements [History]. It succeeds if one node does.
func (r *Remote) Begin(ctx context.Context) (time.Time, error) {
	var first error
	var latest int64
	for rest := r.Nodes; len(rest) > 0 && len(r.holders) == 0; {
		nodes := rest[:min(len(rest), wantedTickets)]
		rest = rest[len(nodes):]

		ends := make([]element, len(nodes))
		errs := make([]error, len(nodes))
		var calls sync.WaitGroup
		for i, send := range nodes {
			calls.Go(func() { ends[i], errs[i] = r.runJob(ctx, send, request{Step: stepBegin}, nil, nil) })
		}
		calls.Wait()

		for i, send := range nodes {
			first = cmp.Or(first, errs[i])
			if errs[i] == nil {
				r.holders = append(r.holders, holder{send, ends[i].Ticket})
				latest = max(latest, ends[i].Time)
			}
		}
	}

	if len(r.holders) == 0 {
		return time.Time{}, cmp.Or(first, errNoNode)
	}
	return time.UnixMilli(latest), nil
}

var errNoNode = fmt.Errorf("%w: no node is up: see dht status", events.ErrOwnerOffline)

// Touched implements [History].
func (r *Remote) Touched(ctx context.Context, since time.Time, visit func(key []byte)) (now time.Time, err error) {
	err = r.runOnAny(func(h holder) error {
		q := request{Step: stepTouched, Time: since.UnixMilli(), Ticket: h.ticket}
		end, err := r.runJob(ctx, h.send, q, nil, func(e element) bool {
			visit(e.Key)
			return true
		})
		now = time.UnixMilli(end.Time)
		return err
	})
	return now, err
}

// Past implements [History]. A node that takes over may compute another state than the one that has failed. So its
// result counts only if it begins with the records that have been yielded.
func (r *Remote) Past(ctx context.Context, at time.Time, keys [][]byte) iter.Seq2[events.Record, error] {
	return func(yield func(events.Record, error) bool) {
		var yielded digest
		err := r.runOnAny(func(h holder) error {
			var received digest
			q := request{Step: stepPast, Time: at.UnixMilli(), Ticket: h.ticket}
			_, err := r.runJob(ctx, h.send, q, keys, func(e element) bool {
				isNew := received == yielded
				received.add(e)
				if !isNew {
					return received.count <= yielded.count
				}

				yielded = received
				return yield(events.Record{Key: e.Key, Value: e.Value, Version: e.Version, Expires: e.Expires}, nil)
			})

			if err == nil && received != yielded {
				return errOtherState
			}
			return err
		})
		if err != nil {
			yield(events.Record{}, err)
		}
	}
}

var errOtherState = fmt.Errorf("%w: the node that has taken over has found other values", events.ErrUnknown)

// digest identifies a sequence of records.
type digest struct {
	count int
	hash  uint64
}

func (d *digest) add(e element) {
	d.count++
	d.hash = xxh3.HashSeed(fmt.Append(nil, e.Version, e.Expires), xxh3.HashSeed(e.Key, d.hash))
}

// runOnAny calls run for the first node that has a ticket. If that fails, it goes on with the next one.
func (r *Remote) runOnAny(run func(holder) error) error {
	var first error
	for ; len(r.holders) > 0; r.holders = r.holders[1:] {
		err := run(r.holders[0])
		if err == nil {
			return nil
		}
		first = cmp.Or(first, err)
	}
	return cmp.Or(first, errNoNode)
}

// runJob has a node execute q. It calls visit for each element until that returns false, and returns the last one.
func (r *Remote) runJob(ctx context.Context, send Send, q request, keys [][]byte,
	visit func(element) bool) (element, error) {
	q.Job = rand.Text()
	q.AllKeys = len(keys)
	s := &stream{ctx: ctx, send: send, maxBytes: r.MaxBytes, request: q, unsent: keys}
	defer s.close()

	for in := gob.NewDecoder(s); ; {
		var e element
		switch err := in.Decode(&e); {
		case err != nil:
			return e, fmt.Errorf("read history through a node: %w", err)
		case e.Error != "":
			return e, errors.New(e.Error)
		case e.End, visit != nil && !visit(e):
			return e, nil
		}
	}
}

// stream is the result of one job.
type stream struct {
	ctx      context.Context
	send     Send
	maxBytes int

	request  request  // the next one
	unsent   [][]byte // keys
	size     past.BatchSizer
	unread   []byte
	isBroken bool // the node has not answered
}

// Read returns the next bytes, and polls the node until it has some.
func (s *stream) Read(p []byte) (int, error) {
	for attempt := 0; len(s.unread) == 0; {
		if attempt > 0 {
			if err := sleep.For(s.ctx, backoff.Delay(time.Millisecond, 200*time.Millisecond, attempt)); err != nil {
				return 0, err
			}
		}
		if len(s.unsent) == 0 {
			attempt++
		}

		if err := s.fetch(); err != nil {
			s.isBroken = errors.Is(err, events.ErrOwnerOffline)
			return 0, err
		}
	}

	n := copy(p, s.unread)
	s.unread = s.unread[n:]
	return n, nil
}

// fetch sends the next keys, if any are left, and receives the next part.
func (s *stream) fetch() error {
	// A key is encoded in base64 twice, and the request must suit a slow link.
	const maxKeyBytes = 16 << 10
	q := &s.request
	q.FirstKey += len(q.Keys)
	q.Keys = nil
	for size := 0; len(s.unsent) > 0 && size < maxKeyBytes; s.unsent = s.unsent[1:] {
		q.Keys = append(q.Keys, s.unsent[0])
		size += len(s.unsent[0]) + len(`"",`)
	}

	start := time.Now()
	q.MaxBytes = min(s.size.Bytes(), s.maxBytes)
	body, _ := json.Marshal(q) // its types cannot fail
	part, err := s.send(s.ctx, body)
	if err != nil {
		return err
	}

	s.size.Adapt(len(part), time.Since(start))
	q.Offset += len(part)
	s.unread = part
	return nil
}

// close tries to free the node's job, which otherwise expires.
func (s *stream) close() {
	if s.isBroken {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(s.ctx), time.Second)
	defer cancel()
	body, _ := json.Marshal(request{Job: s.request.Job, Close: true})
	_, _ = s.send(ctx, body)
}
