package client

import (
	"context"
	"errors"
	"time"

	"dht/client/internal/transport"
	"dht/events"
	"dht/events/cutoff"
	"dht/events/link"
	"dht/nodes/placement"
)

// validity tracks how long the attempts of one write may still be executed.
//
// A write may wait in a queue or a frozen process while its caller times out and writes again. So each attempt carries
// a cutoff: a time after which the node refuses it as late. An attempt that was refused has had no effect, and can be
// sent again. See package cutoff and docs/design/deadlines.md.
type validity struct {
	begun   events.Instant // of the first attempt, on the client's clock
	until   events.Instant // the latest cutoff of any attempt
	resends int            // after refusals for a missed cutoff
	outlast bool           // an unknown outcome is reported only once until has passed
}

// mayResend reports whether an attempt that has missed its cutoff should be repeated, and counts that.
func (v *validity) mayResend() bool {
	v.resends++
	return v.resends <= cutoff.MaxResends
}

// repeatable is an [Option] for a caller that writes again at once if the outcome of its write is unknown. An unknown
// outcome is then reported only when the first write cannot be executed any more; see [Client.outlastAttempts].
func repeatable(o *options) { o.valid.outlast = true }

// nextCutoff returns the cutoff for an attempt to send size bytes over a link, on the client's clock. The cutoff is
// based on the default timeout even if the deadline is later. This shortens the time in which a node may still execute
// a failed attempt.
func (v *validity) nextCutoff(l *transport.Links, via *link.Estimate, size int, deadline time.Time) events.Instant {
	now := l.Clock.Now()
	if v.resends == 0 {
		v.begun = now
	}

	t := now.Add(min(via.Validity(l.ClusterTimeout(DefaultTimeout), size, now.Sub(v.begun)), time.Until(deadline)))
	v.until = max(v.until, t)
	return t
}

// outlastAttempts waits until a write that has failed with err cannot be executed any more, so that it cannot replace
// the caller's next write. It waits only if v.outlast is set and the write's outcome is unknown.
func (c *Client) outlastAttempts(ctx context.Context, v *validity, err error) {
	if !v.outlast || !errors.Is(err, events.ErrUnknown) {
		return
	}

	select {
	case <-time.After(c.links.Clock.Until(v.until)):
	case <-ctx.Done():
	case <-c.ctx.Done():
	}
}

// nameSlowDisk returns the error of last, the final outcome of a write. If the write has timed out at the client and an
// owner is known to have a slow disk, it adds that owner to the error. If a node has answered, last.Node is set, and
// that node has already named any slow disk.
func (c *Client) nameSlowDisk(last Each, m *placement.Map) error {
	if m == nil || last.Node != "" || !errors.Is(last.Err, events.ErrUnknown) {
		return last.Err
	}
	return link.NameSlowDisk(last.Err, m.Names(m.Owners(last.Key, nil)), c.links.SyncTime)
}
