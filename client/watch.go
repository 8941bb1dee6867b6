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

// ErrNoBus is returned when a client from [ConnectTCP] is asked to watch keys, which requires the bus.
var ErrNoBus = errors.New("watching requires a NATS connection, and this client has none")

// Change is a change of one key, as reported by the first owner to make it durable.
type Change struct {
	ID      events.Version   // identifies the event, and holds its time on the node's clock
	Type    events.EventType // put, delete or expire
	Key     []byte
	Node    string         // the node that reported it
	Version events.Version // version of the record
	Bytes   int64          // size of the value, for put and expire
	Expires int64          // expiry time in Unix milliseconds; 0 means never
	// Value is the value that this change stored, never a newer one, if [WatchOptions.Values] requests it. It is nil
	// if the value exceeds that limit, or was replaced before it could be delivered.
	Value []byte
}

// LostError reports that a watch has missed changes, or may have. The caller can recover by reading the keys again.
type LostError struct {
	Events int64 // number of lost events, for all keys; 0 if unknown
	Why    string
}

func (e *LostError) Error() string {
	if e.Events == 0 {
		return "changes may be lost: " + e.Why
	}
	return fmt.Sprintf("%d events lost: %s", e.Events, e.Why)
}

// maxWatchQueue is the number of events buffered for a watcher. When the buffer is full, new events are dropped.
const maxWatchQueue = 16_384

// WatchOptions configure [Client.WatchWith].
type WatchOptions struct {
	Prefix []byte // watch only keys with this prefix
	// Values is the size in bytes of the largest value to deliver with a put, up to [events.MaxValue]. Zero delivers
	// no values. A higher limit reduces the number of changes that can be buffered for a slow watcher.
	Values int
}

// Watch is like [Client.WatchWith] for the keys with prefix, without values.
func (c *Client) Watch(ctx context.Context, prefix []byte) (iter.Seq2[Change, error], error) {
	return c.WatchWith(ctx, WatchOptions{Prefix: prefix})
}

// WatchWith subscribes to changes of keys. The returned iterator yields the changes made after WatchWith returns,
// until ctx is done, the client is closed or the loop ends. It can be used only once. One node's changes to one key
// arrive in order.
//
// If changes are missed, the iterator yields a [*LostError] and continues. Any other error ends it, such as
// [events.ErrUnreachable] when the client is closed.
//
// WatchWith itself fails with [ErrNoBus], [events.ErrWrongCluster], [events.ErrUnreachable], [events.ErrRefused] or
// the error of ctx.
func (c *Client) WatchWith(ctx context.Context, o WatchOptions) (iter.Seq2[Change, error], error) {
	bus, prefix := busOf(c.transport), o.Prefix
	if bus == nil {
		return nil, fmt.Errorf("watch %q: %w", prefix, ErrNoBus)
	}
	if c.cluster != "" || bus.conn.Opts.User != "" { // fetching the map also selects the user's subjects
		if _, err := c.Map(ctx); errors.Is(err, events.ErrWrongCluster) {
			return nil, fmt.Errorf("watch %q: %w", prefix, err)
		}
	}
	if err := contextErr(ctx); err != nil {
		return nil, fmt.Errorf("watch %q: %w", prefix, err)
	}
	w := &watch{client: c, bus: bus, prefix: bytes.Clone(prefix), once: NewOnce(),
		maxValue: min(o.Values, events.MaxValue)}
	w.messages = make(chan *nats.Msg, w.queueSize())
	// Subscribe to all events, because any of them may report losses.
	var err error
	if w.sub, err = bus.conn.ChanSubscribe(bus.activeSubjects().Events(), w.messages); err == nil {
		w.status = bus.conn.StatusChanged(nats.CONNECTED, nats.CLOSED)
		setupCtx, cancel := context.WithTimeout(ctx, c.timeout)
		defer cancel()
		err = Subscribed(setupCtx, bus.conn, bus.activeSubjects().Events())
		if err == nil && w.maxValue > 0 {
			err = w.subscribeValues(ctx, setupCtx)
		}
		if err != nil || ctx.Err() != nil {
			w.close()
		}
	}
	switch {
	case ctx.Err() != nil: // not a failure of the bus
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

// watch is the state of one call of [Client.WatchWith].
type watch struct {
	client   *Client
	bus      *busTransport
	prefix   []byte
	messages chan *nats.Msg
	sub      *nats.Subscription
	status   chan nats.Status
	dropped  int // dropped messages already reported
	once     *Once

	maxValue     int                // size limit for values; 0 means no values
	inbox        string             // subject prefix for changes with values
	valueSub     *nats.Subscription // nil without values
	stopRenewing context.CancelFunc // stops renewing the request for values; nil without values
}

// close is idempotent. It ignores errors from Unsubscribe, which fails only if the subscription has already ended.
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

// deliver yields any losses, and then the change in m. It returns false to end the watch.
func (w *watch) deliver(ctx context.Context, m *nats.Msg, yield func(Change, error) bool) bool {
	if dropped := w.allDropped(); dropped > w.dropped {
		lost := &LostError{Events: int64(dropped - w.dropped), Why: "the watcher is too slow"}
		w.dropped = dropped
		if !yield(Change{}, lost) {
			return false
		}
	}
	e, ok := w.parseEvent(m)
	if !ok {
		return true // not from a node
	}
	if e.Lost > 0 && e.Type != events.EventLost && !yield(Change{},
		&LostError{Events: e.Lost, Why: e.Node + " had more events than it could publish"}) {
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
	// maxQueuedValueBytes limits the size of the values buffered for a watcher.
	maxQueuedValueBytes = 64 << 20
	minWatchQueue       = 64
	// renewInterval is the interval at which the request for values is renewed.
	renewInterval = events.WatchFor * 2 / 5
)

// queueSize returns the number of messages to buffer. With values, each change arrives twice.
func (w *watch) queueSize() int {
	if w.maxValue <= 0 {
		return maxWatchQueue
	}
	return max(minWatchQueue, min(maxWatchQueue, 2*maxQueuedValueBytes/(w.maxValue+maxAnswerHeader)))
}

// subscribeValues requests values from the nodes, and returns when those that are up have acknowledged. The request is
// renewed until caller is done, whether or not the changes are being read.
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

// ackToken ends the subject on which nodes acknowledge a request for values.
const ackToken = ".asked"

// awaitAcks waits for the missing nodes, but only for a grace period, because they may be down.
func (w *watch) awaitAcks(ctx context.Context, answers <-chan *nats.Msg, missing map[string]bool) error {
	timer := time.NewTimer(w.client.timeout / graceDivisor)
	defer timer.Stop()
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
			missing[last.Node] = false
			if last.Code == events.ErrRefused {
				return quorum.Refusal(last)
			}
		case <-timer.C:
			return w.checkPermission()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// checkPermission returns [events.ErrRefused] if the user may not read values, in which case no node got the request.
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

// allDropped returns the number of messages dropped because the buffer was full.
func (w *watch) allDropped() (n int) {
	for _, sub := range []*nats.Subscription{w.sub, w.valueSub} {
		if sub != nil {
			dropped, _ := sub.Dropped() // fails if the subscription has ended
			n += dropped
		}
	}
	return n
}

// parseEvent decodes the event in m, and reports whether it came from a node.
func (w *watch) parseEvent(m *nats.Msg) (e events.Event, ok bool) {
	var err error
	if w.valueSub != nil && m.Subject == w.valueSub.Subject {
		e, err = events.DecodeChange(m.Data)
		e.Lost = 0 // the event without the value reports the losses
		return e, err == nil
	}
	e, err = events.DecodeEvent(m.Data)
	return e, err == nil && m.Subject == w.bus.activeSubjects().Event(e.Node, e.Type)
}

// valueOf returns the value of a change. Nodes of older releases do not send it, so it is fetched with a get and used
// if the version still matches.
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

// Once filters out duplicate events. If a key has several copies, each owner publishes an event for the same change. A
// Once is not safe for concurrent use.
type Once struct {
	seed maphash.Seed
	seen map[changeID]struct{}
	ring []changeID // the keys of seen; the oldest is at next
	next int
}

// changeID identifies the write or the expiry of a record.
type changeID struct {
	key     uint64
	version events.Version
	expired bool
}

const (
	// maxRemembered is the number of changes remembered. One owner may store a change well after the others.
	maxRemembered = 16_384
	// maxWriteAge is the age beyond which a stored record cannot belong to a put or delete that is still in flight.
	maxWriteAge = 2 * events.MaxAge
)

// NewOnce returns an empty filter.
func NewOnce() *Once {
	return &Once{seed: maphash.MakeSeed(), seen: map[changeID]struct{}{}}
}

// IsNew reports whether e is the first event of its change. e must be a put, delete or expire event. An event for an
// old record that was merely copied to a node is not new.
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
