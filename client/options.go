package client

import (
	"cmp"
	"context"
	"time"

	"dht/events"
	"dht/nodes/placement"
)

// Option changes one request.
type Option func(*options)

type options struct {
	expires int64
	ttl     time.Duration
	all     bool
	clock   *events.Clock // by which it is stamped; nil: the client's
	partly  bool          // some owner may have done it
	found   bool          // its owners are there, though they were held for down: they have all the time
	until   time.Time     // when it is given up

	level     events.Level
	condition events.Condition
	before    events.Version
}

// TTL lets a put's value expire d after it is stored, whatever this machine's clock says.
func TTL(d time.Duration) Option { return func(o *options) { o.ttl = d } }

// ExpireAt lets a put's value expire at t, unix milliseconds; 0 is never.
func ExpireAt(t int64) Option { return func(o *options) { o.expires = t } }

// AllAnswers waits until every node that is up has answered, rather than until the
// answer is decided; from then on a quarter of the timeout at most.
// Whoever's answer is lost is silent then, too.
func AllAnswers() Option { return func(o *options) { o.all = true } }

// optionsOf is what a caller wants, else what the client was made with.
func (c *Client) optionsOf(opts []Option) options {
	if len(opts) == 0 {
		return options{level: c.level}
	}
	o := options{level: c.level} // options are called with its address, and so it needs memory of its own
	for _, opt := range opts {
		opt(&o)
	}
	return o
}

// deadline is when a request is given up that begins now.
func (c *Client) deadline(ctx context.Context) time.Time {
	until := time.Now().Add(c.timeout)
	if caller, ok := ctx.Deadline(); ok && caller.Before(until) {
		return caller
	}
	return until
}

// within is ctx until then at the latest. A deadline of the caller's own ends it by itself: then its error says so.
func within(ctx context.Context, until time.Time) (context.Context, context.CancelFunc) {
	return context.WithDeadline(ctx, until.Add(time.Nanosecond))
}

// complete fills in what the library alone may say.
func (c *Client) complete(m *placement.Map, op events.Op, r *events.Request, o *options, now time.Time) {
	r.Map, r.Level = m.ID(), o.level
	r.Left = max(1, o.until.Sub(now).Milliseconds())
	if op != events.OpPut && op != events.OpUpdate { // nothing else expires
		return
	}
	r.Expires = o.expires
	if o.ttl > 0 {
		r.Expires, r.TTL = cmp.Or(o.clock, c.clock).Now().Add(o.ttl).UnixMilli(), max(1, o.ttl.Milliseconds())
	}
}
