package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"dht/events"
	"dht/events/link"
	"dht/events/util/times"
	"dht/nodes/tcp/mux"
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
// and there may be 256 of them. Each [LogEntry] counts as one, and so does its log.
//
// After [events.ErrUnknown], either all entries were applied or none. To make a commit safe to repeat, let it create a
// key with [IfAbsent]. After any other error, nothing was changed.
func (c *Client) Commit(ctx context.Context, entries ...Entry) error {
	if len(entries) == 0 {
		return nil
	}

	r := events.Request{Key: entries[0].request.Key, Update: events.UpdateCommit}
	for _, e := range entries {
		// A mirror needs the version of a write, to order it among the changes of others.
		e.request.Versions = c.mirrors.cover(e.request.Key)
		r.Value = e.request.AppendTo(r.Value, false /* last */) // even the last entry must state its size
	}
	if limit := c.transport.MaxMessage() - commitHead - events.ListedSize(r.Key); len(r.Value) > limit {
		return fmt.Errorf("%w: the commit has %d bytes, and the limit is %d", events.ErrTooLarge, len(r.Value), limit)
	}

	result, err := c.do(ctx, events.OpUpdate, r, &options{})
	if err == nil && len(result.entries) == len(entries) {
		// The entries of one log share the counter's version, and the last one has its value.
		for i := range slices.Backward(entries) {
			c.mirrors.applyEntry(&entries[i].request, result.entries[i])
		}
	}
	return err
}

// commitHead is enough for the fields of an [events.UpdateCommit], apart from its key and its value.
const commitHead = 256

// commitDeadline returns when a commit of size bytes ends at the latest. It gets longer than other writes, because the
// node may wait for another transaction, retry conflicts, and then wait for an owner.
func (c *Client) commitDeadline(latest time.Time, size int) time.Time {
	return times.Earlier(latest, time.Now().Add(3*c.clusterTimeout()+link.TransferTime(size)))
}

// explainUnsent returns the error for a commit that no node has got. err wraps [errNoDirectRoute].
func (c *Client) explainUnsent(err error, o *options) error {
	if last, ok := errors.AsType[*mux.Error](err); ok && errors.Is(last.Cause, events.ErrRefused) {
		return last.Cause
	}
	noNode := fmt.Errorf("%w: no node can take the commit, so nothing was done: see dht status", events.ErrUnreachable)
	return cmp.Or(o.mapErr, c.checkOpen(), noNode)
}
