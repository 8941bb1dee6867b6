package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"dht/events"
	"dht/events/quorum"
	"dht/nodes/placement"
)

// doBroadcast brings a request to its end by what every node answers. Where each of several owners decides for itself, what
// one refuses in the end another may have done in an earlier attempt.
func (c *Client) doBroadcast(ctx context.Context, op events.Op, r events.Request, o *options) (Result, error) {
	result, err := c.retryBroadcast(ctx, op, r, o)
	if o.partial && err != nil && !errors.Is(err, events.ErrUnknown) {
		err = fmt.Errorf("%w: some owner may have done it, and not every other one: %w", events.ErrUnknown, err)
	}
	return result, err
}

// maxBroadcastAttempts bounds how often a request is asked anew for a reason that ought to
// be gone after once.
const maxBroadcastAttempts = 4

// retryBroadcast asks until the answer is not one that asking anew would change: a node
// with another clock, another map or a newer version says how to go on, and has
// applied nothing. Against others who write the same key it goes on as long as
// ctx lets it.
func (c *Client) retryBroadcast(ctx context.Context, op events.Op, r events.Request, o *options) (Result, error) {
	result := Result{Key: r.Key, Status: events.StatusError}
	if err := events.CheckKey(r.Key); err != nil {
		return result, err
	}
	caller := ctx
	op = o.conditional(op, &r)
	ctx, cancel := withDeadline(ctx, o.deadline)
	defer cancel()
	var stale error // why the last attempt was refused, when a node has yet to follow the map
	for left, refused := maxBroadcastAttempts, (events.MapID{}); ; {
		m, err := c.currentMap(ctx)
		if err != nil {
			return result, withContextErr(caller, cmp.Or(stale, err))
		}
		outcome, sent := c.broadcastOnce(ctx, m, op, r, o)
		o.partial = o.partial || op.Writes() && m.Copies() < 2 && errors.Is(outcome.Err, events.ErrUnknown)
		late := ctx.Err() != nil || errors.Is(outcome.Err, events.ErrLate) // a node may notice that first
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
		learnt := !errors.Is(caller.Err(), context.Canceled) && c.prepareRetry(outcome, m, o)
		twice := op.Writes() && sent > 1
		switch {
		case twice && m.Copies() < 2 && !errors.Is(outcome.Err, events.ErrUnknown), // only coordinators remember
			twice && learnt && left > 0 && ctx.Err() == nil:
			return result, fmt.Errorf("%w: it was sent twice, and what became of the first time is not known (%v)",
				events.ErrUnknown, outcome.Err)
		case !learnt, left == 0, ctx.Err() != nil:
			return result, withContextErr(caller, outcome.Err)
		case errors.Is(outcome.Err, events.ErrStaleMap) && m.ID() == refused:
			stale = outcome.Err
			left++ // as long as there is time
			if waitForMapAdoption(ctx); ctx.Err() != nil {
				return result, withContextErr(caller, outcome.Err)
			}
		case errors.Is(outcome.Err, events.ErrStaleMap):
			refused, stale = m.ID(), outcome.Err
		}
	}
}

// waitForMapAdoption waits a little for a node that has yet to follow the map which others go by already:
// mostly it does within a second.
func waitForMapAdoption(ctx context.Context) {
	select {
	case <-time.After(100 * time.Millisecond):
	case <-ctx.Done():
	}
}

// broadcastOnce brings one request to its end by what every node answers: it sends what the operation asks to all of them
// and waits until that is decided. It returns how often the last of it was sent.
func (c *Client) broadcastOnce(ctx context.Context, m *placement.Map, op events.Op, r events.Request,
	o *options) (_ quorum.Outcome, sent int) {
	owners := m.Names(m.Owners(r.Key, nil))
	if op.Writes() && !slices.ContainsFunc(owners, c.isUp) {
		if outcome := c.probeOwners(ctx, m, r.Key); outcome.Err != nil {
			return outcome, 0
		}
		o.ownersProbed = true
	}
	operation := c.newOperation(ctx, m, op, r, owners, o)
	for step, more := 0, true; more; step++ {
		var err error
		sent, err = c.sendBroadcast(ctx, c.newBroadcast(operation.Ask(), operation.Tally(), o))
		if err != nil && (step == 0 || !errors.Is(err, events.ErrUnreachable)) { // what came before may have been done
			return quorum.Outcome{Status: events.StatusError, Err: err}, sent
		}
		more = (m.Copies() < 2 || ctx.Err() == nil) && operation.Next()
	}
	outcome := operation.Outcome()
	if ask := operation.Ask(); ask.Request.To != "" {
		c.suspect(ask.Nodes, outcome.Answers)
	}
	return outcome, sent
}

// newOperation is what is asked first, as it is stamped.
func (c *Client) newOperation(ctx context.Context, m *placement.Map, op events.Op, r events.Request, owners []string,
	o *options) *quorum.Operation {
	c.fillRequest(m, op, &r, o, time.Now())
	if op.Writes() && op != events.OpUpdate && m.Copies() < 2 { // an owner of an earlier version wants that
		r.Version = cmp.Or(o.clock, c.clock).Next()
	}
	question := quorum.Question{Op: op, Nodes: m.Names(nil), Owners: owners, Map: m.ID(), All: o.allAnswers, Broadcast: true}
	if m.Copies() > 1 {
		question = c.replicatedQuestion(ctx, question, &r)
	}
	return quorum.Begin(question, r)
}

// sendBroadcast sends what is asked to every node, and takes the answers until no other is wanted. It returns how often it
// was sent.
func (c *Client) sendBroadcast(ctx context.Context, b *broadcast) (sent int, err error) {
	defer b.stopTimer()
	text := events.AppendRequests(nil, *b.ask.Request)
	m := idempotentMessage(b.ask.Op, text)
	if room := c.transport.MaxMessage(); len(text) > room {
		const why = "%w: a value of %d bytes under a key of %d does not fit the bus, which carries messages of %d"
		return 0, fmt.Errorf(why, events.ErrTooLarge, len(b.ask.Request.Value), len(b.ask.Request.Key), room)
	}
	m.Again = nil
	// A coordinator does nothing twice; without one what depends on what stands must not be asked for again.
	if b.ask.Op != events.OpUpdate || b.ask.Request.To != "" {
		m.Again = b.encodeResend
	}
	m.Reached = b.recordReachability
	ctx, b.stop = context.WithCancel(ctx)
	defer b.stop()
	return c.transport.Ask(ctx, "", m, b.handleReply)
}

// newBroadcast prepares the next message of an operation.
func (c *Client) newBroadcast(ask *quorum.Ask, tally *quorum.Tally, o *options) *broadcast {
	b := &broadcast{client: c, ask: *ask, allAnswers: o.allAnswers, tally: tally}
	if !o.ownersProbed {
		b.down = c.downNodes()
	}
	if ask.Op.Writes() {
		b.begun, b.firstSent = time.Now(), cmp.Or(o.clock, c.clock).Now().UnixMilli()
	}
	return b
}

// broadcast is a message to all nodes, and the answers so far.
type broadcast struct {
	client     *Client
	ask        quorum.Ask
	firstSent  int64 // when a write is sent first, in unix milliseconds
	begun      time.Time
	allAnswers bool // answers are wanted

	tally     *quorum.Tally
	stop      func()      // takes no more answers
	down      []string    // nodes, when it was asked
	grace     *time.Timer // nil until others are waited for only that long
	sawAbsent bool        // somebody has no value
}

// encodeResend is what is sent when answers fail to come: who gets a write must know that it may have been done. Where this
// machine has slept meanwhile the nodes may have forgotten that, and would do it twice: then nothing is sent.
func (b *broadcast) encodeResend() []byte {
	r := *b.ask.Request
	if b.firstSent != 0 {
		now := time.Now()
		if hasSlept(now.Round(0).Sub(b.begun.Round(0)), now.Sub(b.begun)) {
			b.stop()
			return nil
		}
		r.Resend(b.firstSent, now.Sub(b.begun))
		r.Quiet = false
	}
	return events.AppendRequests(nil, r)
}

// hasSlept compares how much time has passed by the wall clock and by the monotonic one, which stops while a machine
// sleeps. Nodes remember writes for twice as long as what counts here.
func hasSlept(wall, running time.Duration) bool { return wall-running > 5*time.Second }

// handleReply adds a reply to a message of its own, and reports whether no other is wanted.
func (b *broadcast) handleReply(reply []byte) (enough bool) {
	a, ok := parseAnswer(reply, b.ask.Op)
	return ok && b.add(a)
}

// add adds an answer, and reports whether no other is wanted. That a key is absent
// wants every node that is up: one may hold a newer map, by which others own it. Who was
// down is waited for only where the outcome rests on him, and not for long: a write may have
// reached him all the same.
func (b *broadcast) add(a events.Answer) (enough bool) {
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
	switch others := slices.ContainsFunc(silent, b.wasUp); {
	case certain && !others:
		return true
	case !others && !b.ask.Op.Writes():
		b.giveUpAfter(downNodeTimeout)
	case !others, certain, b.tally.Coordinated():
		b.giveUpAfter(b.client.timeout / graceDivisor)
	}
	return false
}

// recordReachability takes what the way to a node shows: over TCP nobody hears beats. A write that its
// coordinator has surely not got is for another one.
func (b *broadcast) recordReachability(node string, why error) {
	now := time.Now()
	if why == nil {
		b.client.presence.Heard(node, events.Version{}, 0, now)
		return
	}
	b.client.presence.Gone(node, now, now)
	if b.ask.Op.Writes() { // a get says the same as over the bus
		b.tally.NoAnswer(node, &unreachedError{why})
	}
}

// unreachedError is why a node surely has done nothing.
type unreachedError struct{ error }

func (e *unreachedError) Unwrap() error { return e.error }

func (b *broadcast) isAbsent() bool { return errors.Is(b.tally.Outcome().Err, events.ErrNotFound) }

func (b *broadcast) wasUp(node string) bool { return !slices.Contains(b.down, node) }

func (b *broadcast) giveUpAfter(d time.Duration) {
	if b.grace == nil {
		b.grace = time.AfterFunc(d, b.stop)
	}
}

// stopTimer is called when no more replies are taken.
func (b *broadcast) stopTimer() {
	if b.grace != nil {
		b.grace.Stop()
		b.grace = nil
	}
}

// graceDivisor of the timeout is what nodes have to answer where all answers are
// wanted, from when the others' cannot change the outcome any more; where a coordinator can
// find out, from the first answer on; and who is held for down, to a write.
const graceDivisor = 4

func resultOf(key []byte, o quorum.Outcome) Result {
	return Result{Key: key, Status: o.Status, Version: o.Winner.Version, Value: o.Winner.Value,
		Expires: o.Winner.Expires, Node: o.Winner.Node, Before: o.Winner.Before, answers: creditOwners(o)}
}

// Level says how many owners must agree, where keys have several copies:
// [events.LevelOne], [events.LevelQuorum] or [events.LevelAll]. The default is that of
// the client's [Options].
func Level(l events.Level) Option { return func(o *options) { o.level = l } }

// replicatedQuestion makes q the question to ask where keys have several copies: a write names its
// coordinator, whose answer is the outcome; to a get enough owners must say the same.
func (c *Client) replicatedQuestion(ctx context.Context, q quorum.Question, r *events.Request) quorum.Question {
	up := c.upFirst(q.Owners)
	if q.Op.Writes() {
		first := max(0, slices.IndexFunc(up, func(name string) bool { return c.confirmUp(ctx, name) }))
		r.To, r.Quiet = up[first], !q.All && busOf(c.transport) != nil // over TCP each message has one reply
		q.Owners = up[first : first+1]
		return q
	}
	q.Coordinators = up
	q.Need = quorum.Needed(r.Level, len(q.Owners))
	return q
}

// upFirst are the owners of a key in the order in which they are to coordinate it: who
// is up comes first.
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

// creditOwners lets the answers say what the coordinator of a write knows: who left it to that,
// or was not heard yet, may have stored it by now.
func creditOwners(o quorum.Outcome) []events.Answer {
	if o.Err != nil || o.Status != events.StatusStored && o.Status != events.StatusDeleted {
		return o.Answers
	}
	for i := range o.Answers {
		if a := &o.Answers[i]; slices.Contains(o.Winner.Owners, a.Node) {
			a.Status = o.Status
		}
	}
	return o.Answers
}

// Holders are the nodes that have stored what a put or delete has written, the first
// owner first. At several copies a majority is enough, and others may have it by now.
func (r Result) Holders() (names []string) {
	all := r.Answers()
	for i := range all {
		a := &all[i]
		if a.Status != events.StatusStored && a.Status != events.StatusDeleted {
			continue
		}
		if len(a.Owners) > 0 { // its coordinator knows them all
			return a.Owners
		}
		names = append(names, a.Node)
	}
	return names
}

// Whose answer counts: whoever hears a question may reply to it, a JetStream
// stream and an observer too. A reply is an answer only when it names a node and
// is of the shape that the question asks for; anything else is as good as
// silence. Which nodes there are says the map: see quorum.Tally for a question to
// all of them, a question to one node takes the answer of that node alone.

// parseAnswer is the one answer to a request of one entry.
func parseAnswer(reply []byte, op events.Op) (a events.Answer, ok bool) {
	rest, err := events.NextAnswer(reply, &a)
	return a, err == nil && len(rest) == 0 && isAnswerTo(op, &a)
}

// isAnswerTo reports whether a is of a kind that nodes give to op.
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

// readAnswers reads what one node answers to a message of n entries, into the memory of list: n answers, or its
// one refusal of the whole message.
func readAnswers(list []events.Answer, reply []byte, op events.Op, n int) (_ []events.Answer, ok bool) {
	var a events.Answer
	for len(reply) > 0 {
		node, err := a.Node, error(nil)
		if reply, err = events.NextAnswer(reply, &a); err != nil || len(list) == n || !isAnswerTo(op, &a) ||
			len(list) > 0 && a.Node != node {
			return list, false
		}
		list = append(list, a)
	}
	return list, len(list) == n || len(list) == 1 && a.Code != ""
}

// parseAnswers is [readAnswers] of a certain node.
func parseAnswers(reply []byte, node string, op events.Op, n int) (list []events.Answer, ok bool) {
	list, ok = readAnswers(nil, reply, op, n)
	return list, ok && list[0].Node == node
}

// parsePage is what one node lists: keys, and its last word. The keys are in order
// behind the one that was asked for, or a listing would go round in circles; and
// only a last word that says whether there is more makes it whole.
func parsePage(reply []byte, node string, r events.Request) (keys []events.Answer, last events.Answer, ok bool) {
	list, err := events.DecodeAnswers(reply)
	if err != nil || len(list) == 0 {
		return nil, last, false
	}
	keys, last = list[:len(list)-1], list[len(list)-1]
	before := r.After
	for i := range keys {
		k := &keys[i]
		if k.Node != "" && k.Node != node || bytes.Compare(k.Key, before) <= 0 || !bytes.HasPrefix(k.Key, r.Prefix) {
			return nil, last, false
		}
		before = k.Key
	}
	refused := last.Code != ""
	whole := last.Status == "" && bytes.Contains(reply, []byte(`"more":`)) && (len(keys) > 0 || !last.More)
	return keys, last, last.Node == node && len(last.Key) == 0 && (refused || whole)
}

// parseInfo is what a node of the map that it holds says of itself. Any other info
// is an error.
func parseInfo(reply []byte) (info events.Info, m *placement.Map, err error) {
	if info, err = events.DecodeInfo(reply); err != nil {
		return info, nil, err
	}
	// That its rules leave no gap, the nodes have checked.
	if m, err = placement.Parse(info.Cluster); err != nil {
		return info, nil, fmt.Errorf("cluster map of %s: %w", info.Node, err)
	}
	if m.ID() != info.Map || !slices.Contains(involvedNodes(info), info.Node) {
		return info, nil, fmt.Errorf("%w: %s names map %s, and has no place in it",
			events.ErrUnreachable, info.Node, info.Map)
	}
	return info, m, nil
}
