package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"dht/client/internal/transport"
	"dht/events"
	"dht/events/quorum"
	"dht/events/sleep"
	"dht/nodes/placement"
)

// doBroadcast executes a request by sending it to every node. If owners decide independently, one may have applied an
// earlier attempt even though the last attempt failed. The outcome is then unknown.
func (c *Client) doBroadcast(ctx context.Context, op events.Op, r events.Request, o *options) (Result, error) {
	if err := events.CheckKey(r.Key); err != nil {
		return Result{Key: r.Key, Status: events.StatusError}, err
	}
	if op == events.OpGet && !o.allAnswers && !r.Head {
		r.Limit = maxBroadcastValue
	}
	if op == events.OpGet {
		o.early = c.sendEarly(ctx, r, o)
		defer o.early.close()
	}
	if c.mapFor(ctx, o) == nil {
		return Result{Key: r.Key, Status: events.StatusError}, withContextErr(ctx, o.mapErr)
	}
	result, err := c.retryBroadcast(ctx, op, r, o)
	if errors.Is(err, errLongValue) {
		return c.getLongValue(ctx, r, o)
	}
	if o.partial && err != nil && !errors.Is(err, events.ErrUnknown) {
		err = fmt.Errorf("%w: some owners may have applied the write, but not all: %w", events.ErrUnknown, err)
	}
	return result, err
}

// maxBroadcastAttempts limits the retries for errors that one retry should fix.
const maxBroadcastAttempts = 4

// retryBroadcast broadcasts a request until a retry would not change the outcome. A node that rejects the request
// because of the clock, the map or a newer version has applied nothing, and its answer tells how to correct the
// request. Conflicts with other writers of the key are retried until the timeout.
func (c *Client) retryBroadcast(ctx context.Context, op events.Op, r events.Request, o *options) (Result, error) {
	result := Result{Key: r.Key, Status: events.StatusError}
	caller := ctx
	op = o.conditional(op, &r)
	ctx, o.wait = c.startWait(ctx, o.deadline, c.patient)
	defer o.wait.stop()
	var stale error // the last refusal by a node that has not adopted the map yet
	var refused events.MapID
	left := maxBroadcastAttempts
	for {
		m, err := c.currentMap(ctx)
		if err != nil {
			return result, withContextErr(caller, cmp.Or(stale, err))
		}
		outcome, sent := c.broadcastOnce(ctx, m, op, r, o)
		if op.Writes() && m.Copies() < 2 && errors.Is(outcome.Err, events.ErrUnknown) {
			o.partial = true
		}
		late := ctx.Err() != nil || errors.Is(outcome.Err, events.ErrLate) // a node may notice the deadline first
		if stale != nil && outcome.Err != nil && late && !op.Writes() {
			outcome.Err = stale // this attempt had no time left
		}
		result = resultOf(r.Key, outcome)
		if op == events.OpUpdate && o.conditionFailed(outcome.Status) {
			return conditionError(result)
		}
		if !op.Writes() || !errors.Is(outcome.Err, events.ErrSuperseded) {
			left--
		}
		if outcome.Err == nil {
			c.adoptClock(o.clock, outcome.Winner.Version)
			return result, nil
		}
		retry := !errors.Is(caller.Err(), context.Canceled) && (outcome.AwaitsIntent() || c.prepareRetry(outcome, m, o))
		twice := op.Writes() && sent > 1 && !outcome.Winner.MissedCutoff() // that refusal covers both copies
		switch {
		case twice && m.Copies() < 2 && !errors.Is(outcome.Err, events.ErrUnknown), // only coordinators deduplicate
			twice && retry && left > 0 && ctx.Err() == nil:
			return result, fmt.Errorf("%w: the request was sent twice, and the outcome of the first attempt is unknown (%v)",
				events.ErrUnknown, outcome.Err)
		case !retry, left == 0, ctx.Err() != nil:
			return result, withContextErr(caller, outcome.Err)
		case errors.Is(outcome.Err, events.ErrStaleMap) && m.ID() == refused, outcome.AwaitsIntent():
			stale = outcome.Err
			left++ // retry until the deadline
			if sleep.For(ctx, mapAdoptionPause) != nil {
				return result, withContextErr(caller, outcome.Err)
			}
		case errors.Is(outcome.Err, events.ErrStaleMap):
			refused = m.ID()
			stale = outcome.Err
		}
	}
}

// mapAdoptionPause is the wait for a node that has not yet adopted the current map, which usually takes under a second.
const mapAdoptionPause = 100 * time.Millisecond

// broadcastOnce makes one attempt. It broadcasts each message of the operation and waits until its outcome is decided.
// sent is the number of times that the last message was sent.
func (c *Client) broadcastOnce(ctx context.Context, m *placement.Map, op events.Op, r events.Request,
	o *options) (_ quorum.Outcome, sent int) {
	owners := m.Names(m.Owners(r.Key, nil))
	if op.Writes() && !slices.ContainsFunc(owners, c.isUp) {
		if outcome := c.probeOwners(ctx, m, r.Key, o); outcome.Err != nil {
			return outcome, 0
		}
		o.ownersProbed = true
	}
	operation := c.newOperation(ctx, m, op, r, owners, o)
	var near []string
	if c.links.Uneven() && (!o.allAnswers || o.skipFar) {
		near = c.quorumOf(m, owners)
	}
	for step := 0; ; step++ {
		var err error
		b := c.newBroadcast(operation.Ask(), operation.Tally(), o)
		b.near = near
		sent, err = c.sendBroadcast(ctx, b, o)
		if b.longValueAt != "" {
			o.longValueAt = b.longValueAt
			err = errLongValue
		}
		if err != nil && (step == 0 || !errors.Is(err, events.ErrUnreachable)) { // an earlier message may have been applied
			return quorum.Outcome{Status: events.StatusError, Err: err}, sent
		}
		mayContinue := m.Copies() < 2 || ctx.Err() == nil
		if !mayContinue || !operation.Next() {
			break
		}
	}
	outcome := operation.Outcome()
	if ask := operation.Ask(); ask.Request.To != "" {
		c.suspect(ask.Nodes, outcome.Answers)
	}
	if o.skipFar && outcome.Err == nil {
		c.explainSkipped(outcome.Answers, near)
	}
	return outcome, sent
}

// explainSkipped gives a reason to the missing answers of far nodes. It keeps their distances current, so that a node
// that has come closer is awaited again.
func (c *Client) explainSkipped(answers []events.Answer, near []string) {
	for i := range answers {
		a := &answers[i]
		c.remeasure(a.Node, transport.RemeasureAfter)
		if a.Status == events.StatusSilent && c.isUp(a.Node) && c.isBeyond(a.Node, near) {
			a.Reason = "far away, not awaited"
		}
	}
}

// newOperation fills in r and starts the quorum operation for it.
func (c *Client) newOperation(ctx context.Context, m *placement.Map, op events.Op, r events.Request, owners []string,
	o *options) *quorum.Operation {
	begun := time.Now()
	c.fillRequest(m, op, &r, o, begun)
	if o.early != nil {
		begun = o.early.sent
	}
	if op.Writes() && op != events.OpUpdate && m.Copies() < 2 { // owners of older releases require a version
		r.Version = cmp.Or(o.clock, c.clock).Next()
	}
	question := quorum.Question{Op: op, Nodes: m.Names(nil), Owners: owners, Map: m.ID(), All: o.allAnswers,
		Broadcast: true, Late: lateAfter(begun)}
	if m.Copies() > 1 {
		question = c.replicatedQuestion(ctx, m, question, &r, o.coordinator)
	}
	return quorum.Begin(question, r)
}

// lateAfter returns [quorum.Question.Late] for a request that was first sent at begun.
func lateAfter(begun time.Time) func() bool {
	return func() bool { return quorum.IsLate(begun, time.Now()) }
}

// usualHead is enough for the fields of most requests, apart from the key and the value.
const usualHead = 128

// sendBroadcast sends b to every node and collects answers until b needs no more. It returns the number of times that
// the message was sent.
func (c *Client) sendBroadcast(ctx context.Context, b *broadcast, o *options) (sent int, err error) {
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
	if early := o.early; early != nil {
		o.early = nil // it stands for the first message only
		o.wait.expect(e)
		if early.collect(ctx, b.handleReply) {
			return 1, nil
		}
	}
	return o.wait.ask(ctx, "", m, e, b.handleReply)
}

// newBroadcast prepares the next message of an operation.
func (c *Client) newBroadcast(ask *quorum.Ask, tally *quorum.Tally, o *options) *broadcast {
	b := &broadcast{client: c, ask: *ask, allAnswers: o.allAnswers, tally: tally, begun: time.Now()}
	if !o.ownersProbed {
		b.down = c.downNodes()
	}
	if ask.Op.Writes() {
		b.firstSent = cmp.Or(o.clock, c.clock).Now().UnixMilli()
	}
	return b
}

// broadcast is a message to all nodes, and the answers so far.
type broadcast struct {
	client     *Client
	ask        quorum.Ask
	firstSent  int64          // when a write was first sent, in Unix milliseconds
	cutoff     events.Instant // of a write, on the client's clock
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

// encodeResend returns the message to send when answers are missing. It marks a write as a resend, so that the nodes
// can deduplicate it. If this machine has slept since the first send, the nodes may have forgotten the write and would
// apply it twice, so the broadcast is stopped instead.
func (b *broadcast) encodeResend() []byte {
	r := *b.ask.Request
	if r.Left > 0 {
		r.Left = max(1, r.Left-time.Since(b.begun).Milliseconds())
	}
	if b.firstSent != 0 {
		now := time.Now()
		if hasSlept(now.Round(0).Sub(b.begun.Round(0)), now.Sub(b.begun)) {
			b.stop()
			return nil
		}
		r.Resend(b.firstSent, now.Sub(b.begun))
		r.Quiet = false
		b.client.links.SetCutoffs(&r, b.cutoff, b.ask.Nodes) // a node may have restarted
	}
	return events.AppendRequests(nil, r)
}

// hasSlept compares the time elapsed on the wall clock with that on the monotonic clock, which stops during sleep.
// Nodes remember writes for twice the threshold.
func hasSlept(wall, running time.Duration) bool { return wall-running > 5*time.Second }

// handleReply adds the answer in reply, and reports whether no more are needed.
func (b *broadcast) handleReply(reply []byte) (enough bool) {
	a, ok := parseAnswer(reply, b.ask.Op)
	return ok && b.add(a)
}

// add records an answer, and reports whether no more are needed. Concluding that a key is absent takes every node that
// is up, because one may hold a newer map with other owners. A node believed down is awaited only briefly, and only if
// the outcome depends on it: a write may have reached it anyway. A far node is not awaited if the near owners suffice.
func (b *broadcast) add(a events.Answer) (enough bool) {
	if a.Code == events.ErrTooLarge && b.ask.Op == events.OpGet && b.ask.Request.Limit > 0 {
		b.longValueAt = a.Node
		return true
	}
	if links := b.client.links; a.MissedCutoff() && slices.Contains(b.ask.Nodes, a.Node) {
		links.Of(a.Node).Clock.Set(a.Clock, links.Clock.Now())
	}
	b.tally.Add(a)
	b.sawAbsent = b.sawAbsent || a.Status == events.StatusAbsent || a.Status == events.StatusDeleted
	certain := b.tally.Certain()
	switch {
	case !certain && len(b.down) == 0 && !b.tally.Coordinated():
		return false
	case certain && !b.allAnswers && !(b.ask.Op == events.OpGet && b.sawAbsent && b.isAbsent()):
		return true
	}
	silent := b.tally.Silent()
	awaited := slices.DeleteFunc(slices.Clone(silent), func(node string) bool { return slices.Contains(b.down, node) })
	allFar := !slices.ContainsFunc(awaited, func(node string) bool { return !b.client.isBeyond(node, b.near) })
	switch others := len(awaited) > 0; {
	case allFar && certain, allFar && others && b.tally.Coordinated():
		return true
	case !others && !b.ask.Op.Writes(),
		certain && !b.allAnswers && b.tally.Coordinated() && !slices.ContainsFunc(awaited, b.client.presence.WasHeard):
		b.giveUpAfter(b.client.links.HedgeDelay(silent...))
	case !others, certain, b.tally.Coordinated():
		b.giveUpAfter(b.client.timeoutFor(silent...) / graceDivisor)
	}
	return false
}

// recordReachability updates the liveness of node from the transport's report, because there are no heartbeats over
// TCP. A write that certainly did not reach its coordinator can then go to another one.
func (b *broadcast) recordReachability(node string, why error) {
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

func (b *broadcast) isAbsent() bool { return errors.Is(b.tally.Outcome().Err, events.ErrNotFound) }

func (b *broadcast) giveUpAfter(d time.Duration) {
	if b.grace == nil {
		b.grace = time.AfterFunc(d, b.stop)
	}
}

// stopTimer must be called when the broadcast is over.
func (b *broadcast) stopTimer() {
	if b.grace != nil {
		b.grace.Stop()
		b.grace = nil
	}
}

// graceDivisor sets the grace period for slow nodes, as a fraction of the timeout. The period starts when the outcome
// is certain but all answers are wanted, at the first answer if a coordinator can settle the request, and when a write
// awaits only nodes that are believed down.
const graceDivisor = 4

func resultOf(key []byte, o quorum.Outcome) Result {
	return Result{Key: key, Status: o.Status, Version: o.Winner.Version, Value: o.Winner.Value,
		Expires: o.Winner.Expires, Node: o.Winner.Node, Before: o.Winner.Before, size: o.Winner.Bytes,
		answers: creditOwners(o)}
}

// Level sets the consistency level of a request, which is how many owners must agree if keys have several copies:
// [events.LevelOne], [events.LevelQuorum] or [events.LevelAll]. The default is [Options.Level].
func Level(l events.Level) Option { return func(o *options) { o.level = l } }

// replicatedQuestion adapts q to keys with several copies. A write names a coordinator, whose answer is the outcome. A
// get needs matching answers from enough owners.
func (c *Client) replicatedQuestion(ctx context.Context, m *placement.Map, q quorum.Question,
	r *events.Request, coordinator string) quorum.Question {
	up := c.rankOwners(m, q.Owners, true)
	if slices.Contains(up, coordinator) {
		up = []string{coordinator}
	}
	if q.Op.Writes() {
		first := max(0, slices.IndexFunc(up, func(name string) bool { return c.confirmUp(ctx, name) }))
		r.To = up[first]
		r.Quiet = !q.All && busOf(c.transport) != nil // over TCP each message has one reply
		q.Owners = up[first : first+1]
		return q
	}
	q.Coordinators = up
	q.Need = quorum.Needed(r.Level, len(q.Owners))
	return q
}

// upFirst returns owners with those that are up first, and otherwise in the same order.
func (c *Client) upFirst(owners []string) []string {
	up := make([]string, 0, 2*len(owners))
	for _, name := range owners {
		if c.isUp(name) {
			up = append(up, name)
		}
	}
	for _, name := range owners {
		if !slices.Contains(up, name) {
			up = append(up, name)
		}
	}
	return up
}

// creditOwners returns the answers of o, updated from the coordinator's report. An owner that deferred to the
// coordinator, or has not answered yet, may have stored the write by now.
func creditOwners(o quorum.Outcome) []events.Answer {
	written := o.Status == events.StatusStored || o.Status == events.StatusDeleted
	if o.Err != nil || !written {
		return o.Answers
	}
	for i := range o.Answers {
		if a := &o.Answers[i]; slices.Contains(o.Winner.Owners, a.Node) {
			a.Status = o.Status
		}
	}
	return o.Answers
}

// Holders returns the nodes known to have stored a put or delete, beginning with the first owner. With several copies
// a write returns once a majority has it, so other owners may have stored it since.
func (r Result) Holders() (names []string) {
	all := r.Answers()
	for i := range all {
		a := &all[i]
		if a.Status != events.StatusStored && a.Status != events.StatusDeleted {
			continue
		}
		if len(a.Owners) > 0 { // the coordinator's answer lists them all
			return a.Owners
		}
		names = append(names, a.Node)
	}
	return names
}

// Any subscriber can reply to a request, including a JetStream stream or an observer. A reply counts as an answer only
// if it names a node and has the shape that the request calls for. Anything else is ignored. For a broadcast,
// quorum.Tally checks the name against the map. A request to one node accepts only that node's answer.

// parseAnswer parses the reply to a message with one request.
func parseAnswer(reply []byte, op events.Op) (a events.Answer, ok bool) {
	rest, err := events.NextAnswer(reply, &a)
	return a, err == nil && len(rest) == 0 && isAnswerTo(op, &a)
}

// isAnswerTo reports whether a is a possible answer to op.
func isAnswerTo(op events.Op, a *events.Answer) bool {
	switch a.Status {
	case "", events.StatusSilent, events.StatusListed: // these are never on the wire
		return false
	case events.StatusStored:
		return op == events.OpPut || op == events.OpUpdate
	case events.StatusFound:
		return op == events.OpGet
	}
	return a.Node != ""
}

// readAnswers appends to list the answers in one node's reply to n requests. A valid reply has n answers, or one
// refusal of the whole message.
func readAnswers(list []events.Answer, reply []byte, op events.Op, n int) (_ []events.Answer, ok bool) {
	var a events.Answer
	for len(reply) > 0 {
		node := a.Node
		err := error(nil)
		reply, err = events.NextAnswer(reply, &a)
		fromOtherNode := len(list) > 0 && a.Node != node
		if err != nil || len(list) == n || !isAnswerTo(op, &a) || fromOtherNode {
			return list, false
		}
		list = append(list, a)
	}
	refusedAll := len(list) == 1 && a.Code != ""
	return list, len(list) == n || refusedAll
}

// parseAnswers is like [readAnswers], but also requires the reply to come from node.
func parseAnswers(reply []byte, node string, op events.Op, n int) (list []events.Answer, ok bool) {
	list, ok = readAnswers(nil, reply, op, n)
	return list, ok && list[0].Node == node
}

// parsePage parses a node's reply to a listing into its keys and its final entry. The keys must ascend from r.After,
// or the listing could loop forever. A page is complete only if its final entry states whether more keys follow.
func parsePage(reply []byte, node string, r events.Request) (keys []events.Answer, last events.Answer, ok bool) {
	list, err := events.DecodeAnswers(reply)
	if err != nil || len(list) == 0 {
		return nil, last, false
	}
	keys = list[:len(list)-1]
	last = list[len(list)-1]
	before := r.After
	for i := range keys {
		k := &keys[i]
		fromOtherNode := k.Node != "" && k.Node != node
		if fromOtherNode || bytes.Compare(k.Key, before) <= 0 || !bytes.HasPrefix(k.Key, r.Prefix) {
			return nil, last, false
		}
		before = k.Key
	}
	refused := last.Code != ""
	whole := last.Status == "" && bytes.Contains(reply, []byte(`"more":`)) && (len(keys) > 0 || !last.More)
	return keys, last, last.Node == node && len(last.Key) == 0 && (refused || whole)
}

// parseInfo parses a node's info and its cluster map. It fails unless the map matches its ID and involves the node.
func parseInfo(reply []byte) (info events.Info, m *placement.Map, err error) {
	if info, err = events.DecodeInfo(reply); err != nil {
		return info, nil, err
	}
	// The nodes have already checked that the rules cover every key.
	if m, err = placement.Parse(info.Cluster); err != nil {
		return info, nil, fmt.Errorf("cluster map of %s: %w", info.Node, err)
	}
	if m.ID() != info.Map || !slices.Contains(involvedNodes(info), info.Node) {
		return info, nil, fmt.Errorf("%w: %s reports map %s, but is not a member of it",
			events.ErrUnreachable, info.Node, info.Map)
	}
	return info, m, nil
}
