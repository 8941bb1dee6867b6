package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/events"
)

// Bus is a client and its NATS connection. The baselines, such as [Raw], use that connection too. A baseline measures
// NATS without the work of the nodes, for comparison.
type Bus struct {
	Client   *client.Client
	Conn     *nats.Conn // shared, so that all measurements use the same server
	Subjects events.Subjects
	Timeout  time.Duration
}

// shape holds samples of the cluster's messages for one operation, which [Raw] sends in place of real ones: the
// request, the owner's reply, and the reply of a node that does not own the key. refusal is nil if no such node has
// answered.
type shape struct{ payload, reply, refusal []byte }

// refusalWait is how long to wait for the nodes that do not own a key, which may not answer at all.
const refusalWait = 250 * time.Millisecond

// sample calls do, captures the request that do broadcasts for key, and replays that request to capture the answers.
// Using real messages keeps the baseline accurate when the protocol changes.
func (b *Bus) sample(ctx context.Context, op Op, key []byte, do func() error) (s shape, err error) {
	ctx, cancel := context.WithTimeout(ctx, b.Timeout)
	defer cancel()

	subject := b.Subjects.Broadcast(events.Op(op))
	requests, err := b.Conn.SubscribeSync(subject)
	if err != nil {
		return s, fmt.Errorf("subscribe to %s: %w", subject, err)
	}
	defer func() { err = errors.Join(err, requests.Unsubscribe()) }()

	if err := do(); err != nil {
		return s, err
	}
	for !bytes.Contains(s.payload, key) { // skip the requests of other clients
		m, err := requests.NextMsgWithContext(ctx)
		if err != nil {
			return s, fmt.Errorf("subscribe to %s: %w", subject, err)
		}
		s.payload = m.Data
	}

	s.reply, s.refusal, err = b.replay(subject, s.payload)
	return s, err
}

// replay broadcasts a request, and returns the answer of an owner of its key and that of another node, if any.
func (b *Bus) replay(subject string, request []byte) (reply, refusal []byte, err error) {
	inbox := b.Conn.NewInbox()
	answers, err := b.Conn.SubscribeSync(inbox)
	if err != nil {
		return nil, nil, err
	}
	defer func() { err = errors.Join(err, answers.Unsubscribe()) }()
	if err := b.Conn.PublishRequest(subject, inbox, request); err != nil {
		return nil, nil, err
	}

	for end := time.Now().Add(refusalWait); reply == nil || refusal == nil; {
		wait := time.Until(end)
		if reply == nil { // the owner may be far away
			wait += b.Timeout
		}
		m, err := answers.NextMsg(wait)
		if err != nil {
			break
		}

		var a events.Answer
		if _, err := events.NextAnswer(m.Data, &a); err != nil {
			return nil, nil, err
		}
		if a.Status == events.StatusNotStored {
			refusal = m.Data
		} else {
			reply = m.Data
		}
	}

	if reply == nil {
		return nil, nil, fmt.Errorf("%w: no owner answers %s", events.ErrOwnerOffline, subject)
	}
	return reply, refusal, nil
}
