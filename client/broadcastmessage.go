package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"dht/events"
	"dht/events/quorum"
)

// broadcastMessage is a message to all nodes, and the answers so far. Its tally derives the outcome from the answers.
// The message decides for how long to wait for the nodes that have not answered; see [broadcastMessage.limitWait].
type broadcastMessage struct {
	client     *Client
	ask        quorum.Ask
	firstSent  int64          // when a write was first sent, in Unix milliseconds
	cutoff     events.Instant // after which nodes must refuse a write, on the client's clock; see [validity]
	begun      time.Time
	allAnswers bool // see [AllAnswers]

	tally       *quorum.Tally
	stop        func()      // stops collecting answers
	down        []string    // nodes believed down when the message was sent
	near        []string    // the nearest owners that suffice; nil if no node is far, or all answers are wanted
	longValueAt string      // a node whose value exceeds [maxBroadcastValue]
	grace       *time.Timer // limits the wait for the remaining nodes; nil until started
	sawAbsent   bool        // a node reported that it has no value
}

// newMessage prepares the next message of an operation.
func (br broadcastRoute) newMessage(ask *quorum.Ask, tally *quorum.Tally, o *options) *broadcastMessage {
	c := br.client
	b := &broadcastMessage{client: c, ask: *ask, allAnswers: o.allAnswers, tally: tally, begun: time.Now()}
	if !o.ownersProbed {
		b.down = c.downNodes()
	}
	if ask.Op.Writes() {
		b.firstSent = cmp.Or(o.clock, c.clock).Now().UnixMilli()
	}
	return b
}

// send sends b to every node and collects answers until b needs no more. It returns the number of times that
// the message was sent.
func (br broadcastRoute) send(ctx context.Context, b *broadcastMessage, o *options) (sent int, err error) {
	c := br.client
	defer b.stopTimer()

	r := b.ask.Request
	if b.ask.Op.Writes() {
		b.cutoff = o.valid.nextCutoff(c.links, c.links.Server, len(r.Value), o.deadline)
		c.links.SetCutoffs(r, b.cutoff, b.ask.Nodes)
	}

	text := r.AppendTo(make([]byte, 0, len(r.Key)+len(r.Value)+usualHead), true)
	m := idempotentMessage(b.ask.Op, text)
	if limit := c.transport.MaxMessage(); len(text) > limit {
		const why = "%w: a value of %d bytes with a key of %d exceeds the NATS message limit of %d"
		return 0, fmt.Errorf(why, events.ErrTooLarge, len(r.Value), len(r.Key), limit)
	}

	m.Again = nil
	// A coordinator deduplicates requests. Without one, an update must not be resent, since it depends on the value.
	if b.ask.Op != events.OpUpdate || r.To != "" {
		m.Again = b.encodeResend
	}
	m.Reached = b.recordReachability

	ctx, b.stop = context.WithCancel(ctx)
	defer b.stop()
	e := exchange{b.ask.Nodes, len(text)}
	// If the get was sent before the map was known, its answers are already on their way.
	if early := o.early; early != nil {
		o.early = nil // it stands for the first message only
		o.wait.expect(e)
		if early.collect(ctx, b.handleReply) {
			return 1, nil
		}
	}
	return o.wait.ask(ctx, "", m, e, b.handleReply)
}

// encodeResend returns the message to send when answers are missing. It marks a write as a resend, so that the nodes
// can deduplicate it. If this machine has slept since the first send, the nodes may have forgotten the write and would
// apply it twice, so the broadcast is stopped instead.
func (b *broadcastMessage) encodeResend() []byte {
	r := *b.ask.Request
	if r.Left > 0 {
		r.Left = max(1, r.Left-time.Since(b.begun).Milliseconds())
	}
	// firstSent is 0 for a read.
	if b.firstSent != 0 {
		now := time.Now()
		// Round(0) strips the monotonic reading, so the first duration is measured on the wall clock.
		if hasSlept(now.Round(0).Sub(b.begun.Round(0)), now.Sub(b.begun)) {
			b.stop()
			return nil
		}
		r.Resend(b.firstSent, now.Sub(b.begun))
		// Quiet had told the nodes that do not execute the write to send no answer.
		r.Quiet = false
		b.client.links.SetCutoffs(&r, b.cutoff, b.ask.Nodes) // a node may have restarted
	}
	return events.AppendRequests(nil, r)
}

// hasSlept compares the time elapsed on the wall clock with that on the monotonic clock, which stops during sleep.
// Nodes remember writes for twice the threshold.
func hasSlept(wall, running time.Duration) bool { return wall-running > 5*time.Second }

// handleReply adds the answer in reply, and reports whether no more are needed.
func (b *broadcastMessage) handleReply(reply []byte) (enough bool) {
	a, ok := parseAnswer(reply, b.ask.Op)
	return ok && b.add(a)
}

// add records an answer, and reports whether no more are needed.
func (b *broadcastMessage) add(a events.Answer) (enough bool) {
	// A get that was refused only for its limit is completed in another way; see [broadcastRoute.getLongValue].
	if a.Code == events.ErrTooLarge && b.ask.Op == events.OpGet && b.ask.Request.Limit > 0 {
		b.longValueAt = a.Node
		return true
	}

	// The refusal of a late write has a reading of the node's clock, from which the next attempt's cutoff is derived.
	if links := b.client.links; a.MissedCutoff() && slices.Contains(b.ask.Nodes, a.Node) {
		links.Of(a.Node).Clock.Set(a.Clock, links.Clock.Now())
	}

	b.tally.Add(a)
	b.sawAbsent = b.sawAbsent || a.Status == events.StatusAbsent || a.Status == events.StatusDeleted
	return b.limitWait()
}

// limitWait decides for how long to wait for the nodes that have not answered. It returns true if not at all.
// Otherwise it may start the grace period, and without that the request's timeout applies. The first rule that applies
// decides:
//
//   - The outcome is certain, is not "not found", and the caller does not want all answers: do not wait.
//   - The outcome is certain, and every silent node is down or far away: do not wait.
//   - A get can fall back on a coordinator, and all silent nodes that are up (at least one) are far away: do not wait.
//   - A read lacks only the answers of nodes that are down: wait for the hedge delay.
//   - A get that can fall back has found nothing, and the client has never heard from the silent nodes that are up:
//     wait for the hedge delay, unless all answers are wanted.
//   - The outcome is certain, a get can fall back, or only nodes that are down are silent: wait for the grace period.
//
// Far away means much farther than the owners in b.near. If that list is nil, no node counts as far.
func (b *broadcastMessage) limitWait() (enough bool) {
	certain := b.tally.Certain()         // no further answer can change the outcome
	canFallBack := b.tally.Coordinated() // it is a get that a coordinator can complete if owners do not answer
	if !certain && !canFallBack && len(b.down) == 0 {
		return false
	}

	// Concluding that a key is absent takes every node that is up, because one may hold a newer map with other owners.
	decided := certain && !b.allAnswers
	if decided && !b.foundNothing() {
		return true
	}

	// Far nodes are not awaited if the near owners suffice. allFar also holds if no node is awaited.
	silent := b.tally.Silent()
	awaited := slices.DeleteFunc(slices.Clone(silent), func(node string) bool { return slices.Contains(b.down, node) })
	onlyDown := len(awaited) == 0
	allFar := !slices.ContainsFunc(awaited, func(node string) bool { return !b.client.isBeyond(node, b.near) })
	if allFar && (certain || canFallBack && !onlyDown) {
		return true
	}

	// The hedge delay is the time within which a node normally answers. The grace period is usually longer.
	switch {
	case onlyDown && !b.ask.Op.Writes():
		b.giveUpAfter(b.client.links.HedgeDelay(silent...))
	case decided && canFallBack && !slices.ContainsFunc(awaited, b.client.presence.WasHeard):
		// The key is absent, unless a node objects from which this client has never heard.
		b.giveUpAfter(b.client.links.HedgeDelay(silent...))
	case onlyDown, certain, canFallBack:
		// This includes a write, which may have reached a node although that is believed down.
		b.giveUpAfter(b.client.timeoutFor(silent...) / graceDivisor)
	}
	return false
}

// recordReachability updates the liveness of node from the transport's report, because there are no heartbeats over
// TCP. A write that certainly did not reach its coordinator can then go to another one.
func (b *broadcastMessage) recordReachability(node string, why error) {
	now := time.Now()
	if why == nil {
		b.client.presence.Heard(node, events.Version{}, 0, now)
		return
	}
	b.client.presence.Gone(node, now, now)
	if b.ask.Op.Writes() { // a get fails in the same way as over the bus
		b.tally.NoAnswer(node, &unreachedError{why})
	}
}

// unreachedError marks a request that certainly did not reach the node.
type unreachedError struct{ error }

func (e *unreachedError) Unwrap() error { return e.error }

// foundNothing reports whether b is a get whose outcome so far is that the key does not exist.
func (b *broadcastMessage) foundNothing() bool {
	return b.ask.Op == events.OpGet && b.sawAbsent && errors.Is(b.tally.Outcome().Err, events.ErrNotFound)
}

// giveUpAfter stops collecting answers after d. Only the first call counts.
func (b *broadcastMessage) giveUpAfter(d time.Duration) {
	if b.grace == nil {
		b.grace = time.AfterFunc(d, b.stop)
	}
}

// stopTimer must be called when the broadcast is over.
func (b *broadcastMessage) stopTimer() {
	if b.grace != nil {
		b.grace.Stop()
		b.grace = nil
	}
}

// graceDivisor sets the grace period for slow nodes, as a fraction of the timeout. The period starts when the outcome
// is certain but all answers are wanted, at the first answer if a coordinator can settle the request, and when a write
// awaits only nodes that are believed down.
const graceDivisor = 4
