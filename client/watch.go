package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"iter"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/events/quorum"
)

// ErrNoBus says that a client over TCP was asked for what only the bus has.
var ErrNoBus = errors.New("events go over the bus only, and this client has none")

// Change is a change of one key, as the first of its owners says that has made it durable.
type Change struct {
	ID      events.Version   // of the event: when it happened, by the node's clock
	Type    events.EventType // put, delete, expire
	Key     []byte
	Node    string         // that reports it
	Version events.Version // of the record
	Bytes   int64          // put, expire: of the value
	Expires int64          // unix milliseconds; 0 is never
	// Value is what was put, where [WatchOptions] want it: the one of this change, never a newer one. It is nil where it
	// is longer than wanted, and where it was replaced before it could be told.
	Value []byte
}

// LostError says that changes happened, or may have, that [Client.Watch] does not
// yield. Keys can be read anew then.
type LostError struct {
	Events int64 // how many events, of all keys; 0 when nobody can say
	Why    string
}

func (e *LostError) Error() string {
	if e.Events == 0 {
		return "changes may be lost: " + e.Why
	}
	return fmt.Sprintf("%d events lost: %s", e.Events, e.Why)
}

// maxWatchQueue is how many events may wait for whoever watches, before the newest
// are lost.
const maxWatchQueue = 16_384

// WatchOptions say what [Client.WatchWith] yields.
type WatchOptions struct {
	Prefix []byte // of the keys
	// Values wants the value of each put that has at most so many bytes, up to [events.MaxValue]; 0: none. The longer
	// they may be, the fewer changes can wait for whoever watches.
	Values int
}

// Watch is [Client.WatchWith] of the changes of keys with prefix, without values.
func (c *Client) Watch(ctx context.Context, prefix []byte) (iter.Seq2[Change, error], error) {
	return c.WatchWith(ctx, WatchOptions{Prefix: prefix})
}

// WatchWith yields the changes of keys, from when it returns until ctx or
// the client ends, or the loop over them does; one loop can be run. Of each key
// a node's changes come in their order. What is lost on the way is yielded as a
// [*LostError], after which the loop goes on. Any other error ends it:
// [events.ErrUnreachable] when the client was closed. WatchWith itself fails with
// [ErrNoBus], [events.ErrUnreachable], [events.ErrRefused] or, when that ends first, why ctx did.
func (c *Client) WatchWith(ctx context.Context, o WatchOptions) (iter.Seq2[Change, error], error) {
	bus, prefix := busOf(c.transport), o.Prefix
	if bus == nil {
		return nil, fmt.Errorf("watch %q: %w", prefix, ErrNoBus)
	}
	if c.cluster != "" || bus.conn.Opts.User != "" { // which shows whether the user has subjects of his own
		if _, err := c.Map(ctx); errors.Is(err, events.ErrWrongCluster) {
			return nil, fmt.Errorf("watch %q: %w", prefix, err)
		}
	}
	if err := contextErr(ctx); err != nil {
		return nil, fmt.Errorf("watch %q: %w", prefix, err)
	}
	w := &watch{client: c, bus: bus, prefix: bytes.Clone(prefix), once: NewOnce(), maxValue: min(o.Values, events.MaxValue)}
	w.messages = make(chan *nats.Msg, w.queueSize())
	// All events, for any may say that others were lost.
	var err error
	if w.sub, err = bus.conn.ChanSubscribe(bus.activeSubjects().Events(), w.messages); err == nil {
		w.status = bus.conn.StatusChanged(nats.CONNECTED, nats.CLOSED)
		within, cancel := context.WithTimeout(ctx, c.timeout)
		defer cancel()
		if err = Subscribed(within, bus.conn, bus.activeSubjects().Events()); err == nil && w.maxValue > 0 {
			err = w.subscribeValues(ctx, within)
		}
		if err != nil || ctx.Err() != nil {
			w.close()
		}
	}
	switch {
	case ctx.Err() != nil: // says nothing about the bus
		return nil, fmt.Errorf("watch %q: %w", prefix, contextErr(ctx))
	case errors.Is(err, events.ErrRefused):
		return nil, fmt.Errorf("watch %q: %w", prefix, err)
	case err != nil:
		return nil, fmt.Errorf("%w: watch %q: %v", events.ErrUnreachable, prefix, err)
	}
	stop := context.AfterFunc(ctx, w.close)
	return func(yield func(Change, error) bool) {
		defer w.close()
		defer stop()
		w.run(ctx, yield)
	}, nil
}

// watch hands on events as they come.
type watch struct {
	client   *Client
	bus      *busTransport
	prefix   []byte
	messages chan *nats.Msg
	sub      *nats.Subscription
	status   chan nats.Status
	dropped  int // messages, as last seen
	once     *Once

	maxValue     int                // bytes that a value may have; 0: none is wanted
	inbox        string             // where changes come with their values
	valueSub     *nats.Subscription // to that; nil without values
	stopRenewing context.CancelFunc // asks the nodes for them no longer; nil without
}

// close is idempotent. Unsubscribing fails on a connection that is closed, and has
// ended there too.
func (w *watch) close() {
	_ = w.sub.Unsubscribe()
	if w.valueSub != nil {
		_ = w.valueSub.Unsubscribe()
	}
	if w.stopRenewing != nil {
		w.stopRenewing()
	}
	w.bus.conn.RemoveStatusListener(w.status)
}

func (w *watch) run(ctx context.Context, yield func(Change, error) bool) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-w.bus.closed:
			yield(Change{}, fmt.Errorf("%w: the client was closed", events.ErrUnreachable))
			return
		case s, ok := <-w.status:
			switch {
			case !ok: // ctx has ended
				return
			case s == nats.CLOSED:
				yield(Change{}, fmt.Errorf("%w: the connection was closed", events.ErrUnreachable))
				return
			case s == nats.CONNECTED &&
				!yield(Change{}, &LostError{Why: "the connection to the bus was lost for a while"}):
				return
			}
		case m := <-w.messages:
			if !w.deliver(ctx, m, yield) {
				return
			}
		}
	}
}

// deliver yields what a message reports, and what was lost.
func (w *watch) deliver(ctx context.Context, m *nats.Msg, yield func(Change, error) bool) bool {
	if dropped := w.allDropped(); dropped > w.dropped {
		lost := &LostError{Events: int64(dropped - w.dropped), Why: "whoever watches is too slow"}
		w.dropped = dropped
		if !yield(Change{}, lost) {
			return false
		}
	}
	e, ok := w.parseEvent(m)
	if !ok {
		return true // somebody else's
	}
	if e.Lost > 0 && e.Type != events.EventLost && !yield(Change{},
		&LostError{Events: e.Lost, Why: e.Node + " had more to report than the bus took"}) {
		return false
	}
	switch e.Type {
	case events.EventPut, events.EventDelete, events.EventExpire:
		if bytes.HasPrefix(e.Key, w.prefix) && w.once.IsNew(&e) {
			return yield(Change{e.ID, e.Type, e.Key, e.Node, e.Version, e.Bytes, e.Expires, w.valueOf(ctx, &e)}, nil)
		}
	}
	return true
}

const (
	// maxQueuedValueBytes is how many bytes of values may wait for whoever watches.
	maxQueuedValueBytes = 64 << 20
	minWatchQueue       = 64
	// renewInterval is how often nodes are asked for values.
	renewInterval = events.WatchFor * 2 / 5
)

// queueSize is how many messages may wait: with values each change comes twice.
func (w *watch) queueSize() int {
	if w.maxValue <= 0 {
		return maxWatchQueue
	}
	return max(minWatchQueue, min(maxWatchQueue, 2*maxQueuedValueBytes/(w.maxValue+maxAnswerHeader)))
}

// subscribeValues asks the nodes for values, and comes back when all that are up will send them. They go on as long as caller
// lasts, whether the changes are being read or not.
func (w *watch) subscribeValues(caller, ctx context.Context) (err error) {
	w.inbox = events.NewInbox(w.bus.conn.Opts.InboxPrefix)
	if w.valueSub, err = w.bus.conn.ChanSubscribe(w.inbox+events.ValuesToken, w.messages); err != nil {
		return err
	}
	answers := make(chan *nats.Msg, maxWatchQueue)
	sub, err := w.bus.conn.ChanSubscribe(w.inbox+ackToken, answers)
	if err != nil {
		return err
	}
	defer func() { _ = sub.Unsubscribe() }()
	m, err := w.client.currentMap(ctx)
	if err != nil {
		return err
	}
	missing := map[string]bool{}
	for _, name := range m.Names(nil) {
		missing[name] = w.client.isUp(name)
	}
	w.requestValues()
	caller, w.stopRenewing = context.WithCancel(caller)
	w.client.spawn(func() { w.renew(caller) })
	return w.awaitAcks(ctx, answers, missing)
}

func (w *watch) renew(ctx context.Context) {
	again := time.NewTicker(renewInterval)
	defer again.Stop()
	for {
		select {
		case <-again.C:
			w.requestValues()
		case <-ctx.Done():
			return
		case <-w.client.ctx.Done():
			return
		}
	}
}

// ackToken is the last token of the subject where nodes say that they were asked.
const ackToken = ".asked"

// awaitAcks waits until no node is missing, but not for long: who does not answer may be down.
func (w *watch) awaitAcks(ctx context.Context, answers <-chan *nats.Msg, missing map[string]bool) error {
	enough := time.NewTimer(w.client.timeout / graceDivisor)
	defer enough.Stop()
	for {
		waits := false
		for _, is := range missing {
			waits = waits || is
		}
		if !waits {
			return nil
		}
		select {
		case reply := <-answers:
			list, err := events.DecodeAnswers(reply.Data)
			if err != nil || len(list) == 0 {
				continue
			}
			last := list[len(list)-1]
			if missing[last.Node] = false; last.Code == events.ErrRefused {
				return quorum.Refusal(last)
			}
		case <-enough.C:
			return w.checkPermission()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// checkPermission is [events.ErrRefused] where the user may not read values: nobody was asked then.
func (w *watch) checkPermission() error {
	v, err := permissionError(w.bus.conn.LastError())
	if errors.Is(err, events.ErrRefused) && strings.HasSuffix(v.Subject, "."+string(events.OpKeys)) {
		return err
	}
	return nil
}

func (w *watch) requestValues() {
	r := events.Request{Prefix: w.prefix, Limit: 1, Values: int32(w.maxValue)}
	_ = w.bus.conn.PublishRequest(w.bus.activeSubjects().Broadcast(events.OpKeys), w.inbox+ackToken,
		events.AppendRequests(nil, r))
}

// allDropped is how many messages found no room.
func (w *watch) allDropped() (n int) {
	for _, sub := range []*nats.Subscription{w.sub, w.valueSub} {
		if sub != nil {
			dropped, _ := sub.Dropped() // fails where the subscription has ended
			n += dropped
		}
	}
	return n
}

// parseEvent is the event of a node that m is.
func (w *watch) parseEvent(m *nats.Msg) (e events.Event, ok bool) {
	var err error
	if w.valueSub != nil && m.Subject == w.valueSub.Subject {
		e, err = events.DecodeChange(m.Data)
		e.Lost = 0 // which the event without the value says
		return e, err == nil
	}
	e, err = events.DecodeEvent(m.Data)
	return e, err == nil && m.Subject == w.bus.activeSubjects().Event(e.Node, e.Type)
}

// valueOf is the value of a change. A node of an earlier version does not send it: then it is what stands, if nothing
// newer does.
func (w *watch) valueOf(ctx context.Context, e *events.Event) []byte {
	switch {
	case w.maxValue <= 0 || e.Type != events.EventPut || e.Bytes > int64(w.maxValue):
		return nil
	case e.Value != nil:
		return e.Value
	case e.Bytes == 0:
		return []byte{}
	}
	r, err := w.client.Get(ctx, e.Key)
	if err != nil || r.Version != e.Version {
		return nil
	}
	return r.Value
}

// Once lets the first of several events about one change of a key pass: where that has
// several copies, each of its owners publishes one. It is not safe for concurrent use.
type Once struct {
	seed maphash.Seed
	seen map[changeID]struct{}
	ring []changeID // of seen, the oldest at next
	next int
}

// changeID is a record that was written, or that has expired.
type changeID struct {
	key     uint64
	version events.Version
	expired bool
}

const (
	// maxRemembered is how many changes are: an owner may store one a while after the others.
	maxRemembered = 16_384
	// maxWriteAge is from when on a record that is stored was written before: by then no put or
	// delete is under way any more.
	maxWriteAge = 2 * events.MaxAge
)

// NewOnce returns one that has seen nothing.
func NewOnce() *Once {
	return &Once{seed: maphash.MakeSeed(), seen: map[changeID]struct{}{}}
}

// IsNew reports whether e, of type put, delete or expire, is the first word of a change.
// That a node was brought a copy of an old record is none.
func (o *Once) IsNew(e *events.Event) bool {
	c := changeID{maphash.Bytes(o.seed, e.Key), e.Version, e.Type == events.EventExpire}
	if _, known := o.seen[c]; known || !c.expired && e.ID.Time().Sub(e.Version.Time()) > maxWriteAge {
		return false
	}
	o.seen[c] = struct{}{}
	if len(o.ring) < maxRemembered {
		o.ring = append(o.ring, c)
		return true
	}
	delete(o.seen, o.ring[o.next])
	o.ring[o.next] = c
	o.next = (o.next + 1) % maxRemembered
	return true
}
