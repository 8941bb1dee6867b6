package client

import (
	"context"
	"errors"
	"time"

	"dht/events"
	"dht/events/cutoff"
	"dht/events/link"
)

// validity tracks how long the attempts of one write may still be executed; see package cutoff.
type validity struct {
	begun   events.Instant // of the first attempt, on the client's clock
	until   events.Instant // the latest cutoff of any attempt
	resends int            // after refusals for a missed cutoff
	outlast bool           // an unknown outcome is reported only after until
}

// mayResend reports whether an attempt that has missed its cutoff should be repeated, and counts that.
func (v *validity) mayResend() bool {
	v.resends++
	return v.resends <= cutoff.MaxResends
}

// repeatable is for a write that is repeated automatically if its outcome is unknown.
func repeatable(o *options) { o.valid.outlast = true }

// nextCutoff returns the cutoff for an attempt to send size bytes over a link, on the client's clock. It follows the
// default timeout even if the deadline is later, so that a failed attempt is soon invalid.
func (l *links) nextCutoff(v *validity, via *link.Estimate, size int, deadline time.Time) events.Instant {
	now := l.clock.Now()
	if v.resends == 0 {
		v.begun = now
	}
	t := now.Add(min(via.Validity(l.clusterTimeout(DefaultTimeout), size, now.Sub(v.begun)), time.Until(deadline)))
	v.until = max(v.until, t)
	return t
}

// outlastAttempts waits until a write that has failed with err cannot be executed any more, so that it cannot replace
// the caller's next write.
func (c *Client) outlastAttempts(ctx context.Context, v *validity, err error) {
	if !v.outlast || !errors.Is(err, events.ErrUnknown) {
		return
	}
	select {
	case <-time.After(c.links.clock.Until(v.until)):
	case <-ctx.Done():
	case <-c.ctx.Done():
	}
}

// setCutoffs gives r the cutoff t on the clock of each of nodes.
func (l *links) setCutoffs(r *events.Request, t events.Instant, nodes []string) {
	r.Cutoff, r.OtherCutoffs = l.of(nodes[0]).Clock.Translate(t), nil
	for _, node := range nodes[1:] {
		r.OtherCutoffs = append(r.OtherCutoffs, l.of(node).Clock.Translate(t))
	}
}

// observeClocks records the clock of a node, and those of the other nodes that have not reported their own.
func (l *links) observeClocks(info *events.Info) {
	now := l.clock.Now()
	if info.Clock == 0 {
		l.ignoreCutoffs.Store(true)
	}
	l.of(info.Node).Clock.Observe(info.Clock, now)
	for _, member := range info.Cluster.Nodes {
		if reading, ok := info.PeerClocks[member.Name]; ok && !l.of(member.Name).Clock.Known() {
			l.of(member.Name).Clock.Set(reading, now)
		}
	}
}

// lingerTime returns for how long a write may be executed after its timeout was reported.
func (l *links) lingerTime() time.Duration {
	if l.ignoreCutoffs.Load() {
		return link.MaxWait
	}
	return 0
}
