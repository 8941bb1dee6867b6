package client

import (
	"context"
	"fmt"
	"strconv"

	"dht/client/internal/transport"
	"dht/events"
	"dht/events/quorum"
)

// Entry is the part of a [Client.Commit] that concerns one key. Each takes a condition as an option: [IfAbsent],
// [IfPresent] or [IfVersion].
type Entry struct{ request events.Request }

// PutEntry stores value under key. It also takes [TTL] or [ExpireAt].
func PutEntry(key, value []byte, opts ...Option) Entry {
	return newEntry(events.UpdateSet, key, value, opts)
}

// DeleteEntry removes key.
func DeleteEntry(key []byte, opts ...Option) Entry {
	return newEntry(events.UpdateDelete, key, nil, opts)
}

// AddEntry adds n to the integer under key, like [Client.Add].
func AddEntry(key []byte, n int64, opts ...Option) Entry {
	return newEntry(events.UpdateAdd, key, strconv.AppendInt(nil, n, 10), opts)
}

// CheckEntry only tests a condition on key.
func CheckEntry(key []byte, condition Option) Entry {
	return newEntry(events.UpdateCheck, key, nil, []Option{condition})
}

func newEntry(update events.Update, key, value []byte, opts []Option) Entry {
	var o options
	for _, set := range opts {
		set(&o)
	}
	return Entry{events.Request{
		Key:     key,
		Update:  update,
		Value:   value,
		If:      o.condition,
		Before:  o.before,
		TTL:     o.ttlMillis(),
		Expires: o.expires,
	}}
}

// ConditionError reports the key of the first entry of a commit whose condition does not hold. It wraps
// [events.ErrConditionFailed].
type ConditionError struct{ Key []byte }

func (e *ConditionError) Error() string {
	return fmt.Sprintf("the condition on %q does not hold; nothing was done", e.Key)
}

func (e *ConditionError) Unwrap() error { return events.ErrConditionFailed }

// Commit applies all entries if all their conditions hold, and otherwise none: the error is then a [ConditionError]. No
// reader sees some of the changes without the others, although watchers get them one at a time. The keys must differ,
// and there may be 256 of them.
//
// After [events.ErrUnknown], either all entries were applied or none. To make a commit safe to repeat, let it create a
// key with [IfAbsent]. After any other error, nothing was changed. Commit needs a connection to the bus.
func (c *Client) Commit(ctx context.Context, entries ...Entry) error {
	bus := busOf(c.transport)
	switch {
	case len(entries) == 0:
		return nil
	case bus == nil:
		return fmt.Errorf("%w: a commit needs a connection to a NATS server", events.ErrUsage)
	}

	// This also finds out on which subjects the user may publish.
	if _, err := c.Map(ctx); err != nil {
		return err
	}

	var message []byte
	for _, e := range entries {
		e.request.Author = transport.AuthorOf(ctx)
		message = e.request.AppendTo(message, false /* last */) // even the last entry must state its size
	}

	// The node may wait for another transaction, retry conflicts, and then wait for an owner.
	ctx, cancel := context.WithTimeout(ctx, 3*c.clusterTimeout())
	defer cancel()
	reply, err := bus.AskAny(ctx, events.OpCommit, message)
	if err != nil {
		return err
	}

	switch answers, _ := events.DecodeAnswers(reply); {
	case len(answers) != 1:
		return fmt.Errorf("%w: the reply to the commit is malformed", events.ErrUnknown)
	case answers[0].Code != "":
		return quorum.Refusal(answers[0])
	case answers[0].Status == events.StatusUnchanged:
		return &ConditionError{Key: answers[0].Key}
	}
	return nil
}
