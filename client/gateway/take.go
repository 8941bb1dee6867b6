package gateway

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"dht/client"
	"dht/events"
	"dht/nodes/bus"
	"dht/nodes/queue"
)

// This file has the messages of dht.any.take. Package queue does the work.

const (
	defaultLease = 30 * time.Second
	minLease     = 100 * time.Millisecond
	maxLease     = 24 * time.Hour

	// maxTakenHead is enough for the head of a reply, even if each byte of its key is escaped.
	maxTakenHead = answerOverhead + events.MaxKey*len(`\u0000`)
)

// taken is the head of the reply. The value of a job follows it.
type taken struct {
	Node   string        `json:"node"`
	Status events.Status `json:"status"`
	client.KeyText
	Version events.Version `json:"version,omitzero"`
	Due     int64          `json:"due,omitempty"`
	Tries   int64          `json:"tries,omitempty"`
	Later   int            `json:"later,omitempty"`
	Ignored int            `json:"ignored,omitempty"`
}

// take returns the reply to a request on dht.any.take. It describes the job in e.
func (g *Gateway) take(p bus.Poll, e *events.Event) ([]byte, error) {
	r, err := parseTake(p.Message)
	if err != nil {
		return nil, err
	}

	e.Key = r.Prefix
	r.MaxBytes = p.MaxBytes - maxTakenHead
	r.Admit = func() (events.Author, error) {
		user, err := p.Rights()
		if err != nil {
			return "", err
		}
		return user.Sign(""), cmp.Or(user.MayUse(events.OpTake, r.Prefix), p.CheckClient())
	}
	if _, err := r.Admit(); err != nil {
		return nil, err
	}

	job, err := g.queues.Take(r)
	switch {
	case err != nil:
		return nil, err
	case job.Key == nil:
		none := taken{Node: g.options.Node, Status: events.StatusAbsent, Later: job.Later, Ignored: job.Ignored}
		return encode(none), nil
	}

	e.Status = events.StatusFound
	e.Key = job.Key
	e.Bytes = int64(len(job.Value))
	head := taken{
		Node:    g.options.Node,
		Status:  events.StatusFound,
		KeyText: client.TextOf(job.Key),
		Version: job.Version,
		Due:     job.Due,
		Tries:   job.Tries,
	}
	return append(encode(head), job.Value...), nil
}

func parseTake(message []byte) (queue.Request, error) {
	r, err := parseRequest(message, "prefix", "lease", "wait")
	if err != nil {
		return queue.Request{}, err
	}

	prefix := r.prefix()
	lease := cmp.Or(r.Lease, defaultLease.Milliseconds())
	switch {
	case !bytes.HasSuffix(prefix, []byte("/")): // so that no slip makes jobs of all keys
		err = fmt.Errorf(`%w: the prefix of a queue must end with a slash, as in {"prefix":"mail/"}`, events.ErrBadRequest)
	case lease < minLease.Milliseconds() || lease > maxLease.Milliseconds():
		err = fmt.Errorf("%w: lease %d: use %d to %d milliseconds", events.ErrBadRequest, lease,
			minLease.Milliseconds(), maxLease.Milliseconds())
	default:
		err = cmp.Or(checkWait(r.Wait), events.CheckKey(prefix))
	}

	return queue.Request{
		Prefix: prefix,
		Lease:  time.Duration(lease) * time.Millisecond,
		Wait:   time.Duration(r.Wait) * time.Millisecond,
	}, err
}

// Answer answers another node's question for a job; see [queue.Server.Answer].
func (g *Gateway) Answer(question []byte) ([]byte, error) { return g.queues.Answer(question) }

// jobSource implements [queue.Source] with the gateway's client.
type jobSource struct{ gateway *Gateway }

// maxWatchedJob is the longest value that a home receives with each change, from every owner. It takes a longer one for
// a job that is due, which costs a read if it is not.
const maxWatchedJob = 16 << 10

func (s jobSource) Watch(ctx context.Context, prefix []byte) (iter.Seq2[queue.Change, error], error) {
	c, _, err := s.gateway.connect()
	if err != nil {
		return nil, err
	}
	changes, err := c.WatchWith(ctx, client.WatchOptions{Prefix: prefix, Values: maxWatchedJob})
	if err != nil {
		return nil, err
	}

	return func(yield func(queue.Change, error) bool) {
		for c, err := range changes {
			if errors.As(err, new(*client.LostError)) {
				err = queue.ErrLost
			}
			change := queue.Change{
				Key:       c.Key,
				Value:     c.Value,
				Version:   c.Version,
				IsDeleted: c.Type != events.EventPut,
				IsOmitted: c.Value == nil && c.Bytes > 0,
			}
			if !yield(change, err) {
				return
			}
		}
	}, nil
}

func (s jobSource) Scan(ctx context.Context, prefix []byte) iter.Seq2[queue.Change, error] {
	return func(yield func(queue.Change, error) bool) {
		c, _, err := s.gateway.connect()
		if err != nil {
			yield(queue.Change{}, err)
			return
		}

		for item, err := range c.Dump(ctx, "", prefix) {
			if !yield(queue.Change{Key: item.Key, Value: item.Value, Version: item.Version}, err) {
				return
			}
		}
	}
}
