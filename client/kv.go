package client

import (
	"context"
	"fmt"
	"strconv"

	"dht/events"
)

// Put stores value under key, replacing the current value. The error wraps one of these codes, or the code with which
// the owner refused the request:
//   - [events.ErrUnknown]: the owner did not answer. The put may have been applied, and it is safe to repeat it.
//   - [events.ErrOwnerOffline]: too few owners are reachable. Nothing was changed.
//   - [events.ErrUnreachable]: the request could not be sent.
//   - [events.ErrLate]: the owner could not execute it in time. Nothing was changed.
//   - [events.ErrTooLarge] or [events.ErrBadRequest]: the key or the value is invalid.
func (c *Client) Put(ctx context.Context, key, value []byte, opts ...Option) (Result, error) {
	o := c.optionsOf(opts)
	return c.do(ctx, events.OpPut, events.Request{Key: key, Value: value}, &o)
}

// Get returns the current value of key, with its version and expiry time. The error wraps [events.ErrNotFound] if the
// key does not exist, [events.ErrOwnerOffline] if too few owners answered, [events.ErrUnreachable] if the request
// could not be sent, or [events.ErrCorrupt] if the stored value is damaged.
func (c *Client) Get(ctx context.Context, key []byte, opts ...Option) (Result, error) {
	o := c.optionsOf(opts)
	return c.do(ctx, events.OpGet, events.Request{Key: key}, &o)
}

// Delete removes key. If the key does not exist, the status is [events.StatusAbsent] and the error is nil. Errors are
// those of [Client.Put].
func (c *Client) Delete(ctx context.Context, key []byte, opts ...Option) (Result, error) {
	o := c.optionsOf(opts)
	return c.do(ctx, events.OpDelete, events.Request{Key: key}, &o)
}

// Create stores value under key only if the key does not exist. Otherwise it changes nothing and returns
// [events.ErrConditionFailed], with the status [events.StatusUnchanged] and the current version in [Result.Before]. It
// is shorthand for [Client.Put] with [IfAbsent].
func (c *Client) Create(ctx context.Context, key, value []byte, opts ...Option) (Result, error) {
	// The full slice expression keeps append from writing to the caller's array.
	return c.Put(ctx, key, value, append(opts[:len(opts):len(opts)], IfAbsent())...)
}

// Update stores value under key only if the current value has the given version, as returned by an earlier get or
// write. Otherwise it changes nothing and returns [events.ErrConditionFailed], with the status [events.StatusUnchanged]
// and the current version in [Result.Before], which is zero if the key does not exist. It is shorthand for [Client.Put]
// with [IfVersion]. Like any put, it drops the key's TTL, unless it is given [TTL] or [ExpireAt].
func (c *Client) Update(ctx context.Context, key, value []byte, version events.Version,
	opts ...Option) (Result, error) {
	return c.Put(ctx, key, value, append(opts[:len(opts):len(opts)], IfVersion(version))...)
}

// Add atomically adds n, which may be negative, to the decimal integer stored under key, and returns the sum. A
// missing key counts as 0. The expiry time is preserved. Add takes no [TTL]: to give a counter one, first call
// [Client.Create] with the value "0" and that option.
//
// Errors are those of [Client.Put], and [events.ErrNotNumber] if the value is not an integer or the sum would
// overflow. After [events.ErrUnknown] the addition may have been applied, so repeating it may count twice.
func (c *Client) Add(ctx context.Context, key []byte, n int64, opts ...Option) (sum int64, _ Result, err error) {
	r := events.Request{Key: key, Value: strconv.AppendInt(nil, n, 10), Update: events.UpdateAdd}
	o := c.optionsOf(opts)
	result, err := c.do(ctx, events.OpUpdate, r, &o)
	if err != nil {
		return 0, result, err
	}
	if sum, err = strconv.ParseInt(string(result.Value), 10, 64); err != nil {
		err = fmt.Errorf("%w: the node returned %q as the sum", events.ErrInternal, result.Value)
	}
	return sum, result, err
}
