package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"time"

	"dht/client/internal/sharedfeed"
	"dht/events"
	"dht/events/util/prose"
	"dht/nodes/feed"
	"dht/nodes/feed/natsfeed"
	"dht/nodes/placement"
)

// ErrNoBus is returned when a client from [ConnectTCP] is asked to watch keys, which requires the bus.
var ErrNoBus = errors.New("watching requires a NATS connection, and this client has none")

// Change is a change of one key that a quorum of its owners has stored, or a marker; see [WatchOptions.Current].
type Change struct {
	ID      events.Version   // identifies the event, and holds its time
	Type    events.EventType // put, delete or expire; current or behind for a marker
	Key     []byte
	Node    string         // the node that reported it
	Version events.Version // version of the record
	Bytes   int64          // size of the value, for put and expire
	Expires int64          // expiry time in Unix milliseconds; 0 means never
	// Value is the value that this change stored, never a newer one, if [WatchOptions.Values] requests it. It is nil
	// if the value exceeds that limit, or was replaced before it could be delivered.
	Value []byte
	Why   string // why the watch is behind
}

// LostError reports that a watch has missed changes, or may have. The caller can recover by reading the keys again,
// or leave that to the watch with [WatchOptions.Current].
type LostError struct {
	Events int64 // number of lost events; 0 if unknown
	Why    string
}

func (e *LostError) Error() string {
	if e.Events == 0 {
		return "changes may be lost: " + e.Why
	}
	return prose.Count(int(e.Events), "event", "events") + " lost: " + e.Why
}

// WatchOptions configure [Client.WatchWith].
type WatchOptions struct {
	Prefix []byte // watch only keys with this prefix
	// Key, if it is not empty, is the only key to watch, and Prefix is ignored. Longer keys that begin with Key are
	// neither fetched nor held. The watch still reports a loss if a node that could own such a longer key is out of
	// reach.
	Key []byte
	// Values is the size in bytes of the largest value to deliver with a put, up to [events.MaxValue]. Zero delivers
	// no values.
	Values int
	// Current makes the watch catch up by itself. It yields a put for each existing key, a marker of type
	// [events.EventCurrent], and then the changes. Instead of a [*LostError] it yields a marker of type
	// [events.EventBehind], then the differences between what it has yielded and the cluster, and then another
	// EventCurrent marker. A key never returns to an older version, unless the cluster has been restored to one.
	//
	// A slow caller gets only the latest change of each key, and is behind while its backlog is older than 4 s.
	//
	// The watch keeps the version of each key in memory, and ends with [events.ErrTooLarge] beyond four million keys.
	Current bool
	// Buffer limits the bytes of keys and values that may wait for a slow caller. The default and maximum is 64 MiB.
	Buffer int
	// OnMemory, if it is set together with Current, is called before each change is yielded, with an estimate of the
	// bytes that the watch holds.
	OnMemory func(bytes int64)
}

// Watch is like [Client.WatchWith] for the keys with prefix, without values.
func (c *Client) Watch(ctx context.Context, prefix []byte) (iter.Seq2[Change, error], error) {
	return c.WatchWith(ctx, WatchOptions{Prefix: prefix})
}

// WatchWith subscribes to changes of keys. The returned iterator yields the changes made after WatchWith returns,
// until ctx is done, the client is closed or the loop ends. It can be used only once. The changes of one key arrive in
// order, and those in quick succession may be combined into the last one.
//
// Within 5 s of a change, the iterator has either that change or a [*LostError], after which it continues. That takes
// up to 30 s if the key's owner is a leaf, a node that only dials out. If nodes that the prefix needs are out of reach,
// the iterator yields one LostError when they stop responding, and another when they are back. The nodes are tracked
// separately, so one interruption can yield several.
//
// Any other error ends it: [events.ErrPermission] if the user has lost the right to watch, or
// [events.ErrUnreachable] if the client is closed.
//
// WatchWith itself fails with [ErrNoBus], [events.ErrWrongCluster], [events.ErrUnreachable], [events.ErrPermission],
// [events.ErrBusy] if the cluster has 1,024 watches and mirrors already, or the error of ctx.
func (c *Client) WatchWith(ctx context.Context, o WatchOptions) (iter.Seq2[Change, error], error) {
	if len(o.Key) > 0 {
		o.Prefix = o.Key
	}
	o.Prefix = bytes.Clone(o.Prefix)
	o.Values = max(0, min(o.Values, events.MaxValue))

	q := newWatchQueue(c.clock)
	if o.Buffer > 0 {
		q.maxBytes = min(o.Buffer, maxQueuedBytes)
	}

	// With Current, a view stands between the change feed and the queue. It tracks the version of each key, and repairs
	// losses by reading the keys again. Without Current, a loss is queued for the caller.
	var v *view
	var w *watch
	var err error
	if o.Current {
		v = newView(c, o, q)
		w, err = c.follow(ctx, v)
	} else {
		w, err = c.subscribe(ctx, o, feed.Handler{Change: q.addOrDrop, Behind: q.addLoss})
	}
	if err != nil {
		return nil, fmt.Errorf("watch %q: %w", o.Prefix, err)
	}

	return func(yield func(Change, error) bool) {
		defer w.stop(context.Canceled)
		for {
			next, ok := q.take(w.ctx)
			if !ok || ctx.Err() != nil {
				break
			}
			if next.err == nil && !o.Current {
				c.fetchMissingValue(w.ctx, &next.change, o.Values)
			}
			if o.Current && o.OnMemory != nil {
				o.OnMemory(v.memory() + q.memory())
			}
			if !yield(next.change, next.err) {
				return
			}
		}

		if ctx.Err() == nil {
			yield(Change{}, context.Cause(w.ctx))
		}
	}, nil
}

// fetchMissingValue reads the value of a put that arrived without it, and uses it if the version still matches.
func (c *Client) fetchMissingValue(ctx context.Context, change *Change, limit int) {
	if !lacksValue(change, limit) {
		return
	}
	if r, err := c.Get(ctx, change.Key); err == nil && r.Version == change.Version {
		change.Value = append([]byte{}, r.Value...)
	}
}

// lacksValue reports whether c is a put whose value is wanted under limit, but has not arrived with it.
func lacksValue(c *Change, limit int) bool {
	return limit > 0 && c.Type == events.EventPut && c.Bytes <= int64(limit) && c.Value == nil
}

func changeOf(c feed.Change) Change {
	return Change{ID: c.ID, Type: c.Type, Key: c.Key, Node: c.Node, Version: c.Version, Bytes: c.Bytes,
		Expires: c.Expires, Value: c.Value}
}

// watch is a subscription to the change feed. Each node numbers its messages to the subscriber, and sends markers while
// nothing changes, so package feed reports a gap or a silence as a loss. The context of a watch holds the reason why it
// has ended.
type watch struct {
	ctx     context.Context
	stop    context.CancelCauseFunc
	feed    *natsfeed.Subscription
	running sync.WaitGroup
}

// spawn is like [Client.spawn], and also counts the goroutine in w.running.
func (w *watch) spawn(c *Client, f func()) bool {
	w.running.Add(1)
	ok := c.spawn(func() { defer w.running.Done(); f() })
	if !ok {
		w.running.Done()
	}
	return ok
}

var (
	errClientClosed = fmt.Errorf("%w: the client was closed", events.ErrUnreachable)
	errLoginRevoked = fmt.Errorf("%w: the NATS servers do not accept the login any more", events.ErrPermission)
)

// subscribe passes the changes that o selects to h, until ctx is done or the watch is stopped.
func (c *Client) subscribe(ctx context.Context, o WatchOptions, h feed.Handler) (*watch, error) {
	bus := busOf(c.transport)
	if bus == nil {
		return nil, ErrNoBus
	}
	if err := c.checkOpen(); err != nil {
		return nil, err
	}

	// Close must end the waits below too, although it may leave the connection open.
	w := new(watch)
	w.ctx, w.stop = context.WithCancelCause(ctx)
	defer context.AfterFunc(c.ctx, func() { w.stop(errClientClosed) })()

	sub, leave, err := c.joinFeed(w.ctx, bus, o, h)
	if err != nil {
		w.stop(err)
		return nil, cmp.Or(c.checkOpen(), err)
	}
	w.feed = sub

	if !w.spawn(c, func() { w.stop(w.supervise(c, bus)); leave() }) {
		w.stop(errClientClosed)
		leave()
		return nil, errClientClosed
	}
	return w, nil
}

// joinFeed is like [Client.openFeed], but shares the subscription if ctx allows that. h is not called after leave has
// returned.
func (c *Client) joinFeed(ctx context.Context, bus *busTransport, o WatchOptions,
	h feed.Handler) (sub *natsfeed.Subscription, leave func(), err error) {
	open := func(h feed.Handler) (*natsfeed.Subscription, error) { return c.openFeed(ctx, bus, o, h) }
	if shared := sharedfeed.FromContext[*natsfeed.Subscription](ctx); shared != nil && o.Current {
		keys := sharedfeed.Keys{Prefix: string(o.Prefix), Exact: len(o.Key) > 0, Values: o.Values}
		return shared.Join(ctx, keys, h, open)
	}

	sub, err = open(h)
	return sub, sub.Close, err
}

// openFeed returns a subscription to the change feed, if the client's user may have one.
func (c *Client) openFeed(ctx context.Context, bus *busTransport, o WatchOptions,
	h feed.Handler) (*natsfeed.Subscription, error) {
	// A user who is limited to some keys has subjects of its own, and fetching the map finds out which ones apply.
	if c.cluster != "" || bus.Conn.Opts.User != "" {
		if _, err := c.Map(ctx); errors.Is(err, events.ErrWrongCluster) || errors.Is(err, events.ErrRefused) {
			return nil, err
		}
	}

	err := bus.MayWatch(ctx)
	if err = cmp.Or(contextErr(ctx), err); err != nil {
		return nil, err
	}

	timeout := c.clusterTimeout()
	sub, err := natsfeed.Subscribe(ctx, natsfeed.Options{Handler: h, Conn: bus.Conn, Subjects: bus.ActiveSubjects(),
		Prefix: o.Prefix, Exact: len(o.Key) > 0, Values: o.Values, Timeout: timeout, Map: c.mapOfEpoch, Up: c.isUp,
		Read: c.readStates})
	if err != nil {
		return nil, cmp.Or(contextErr(ctx), err)
	}
	return sub, nil
}

// supervise waits until the watch must end, and returns why.
func (w *watch) supervise(c *Client, bus *busTransport) error {
	// A revoked login is not signaled, so it is polled.
	check := time.NewTicker(time.Second)
	defer check.Stop()
	for {
		select {
		case <-w.ctx.Done():
			return nil
		case <-w.feed.Done():
			return w.feed.Err()
		case <-c.ctx.Done():
			return errClientClosed
		case <-bus.Closed():
			return errClientClosed
		case <-check.C:
			if bus.LoginRevoked() {
				return errLoginRevoked
			}
		}
	}
}

// mapOfEpoch implements [natsfeed.Options.Map].
func (c *Client) mapOfEpoch(ctx context.Context, epoch uint64) (m *placement.Map, earlier []*placement.Map, err error) {
	if m, _ := c.cachedMap(); m != nil && m.Epoch() < epoch {
		c.invalidateMap(m)
	}
	if m, err = c.currentMap(ctx); err == nil {
		earlier, err = c.earlierMaps(ctx, m)
	}
	return m, earlier, err
}

// readStates reads keys at level quorum, without their values. It implements [natsfeed.Options.Read].
func (c *Client) readStates(ctx context.Context, keys [][]byte) []feed.State {
	reqs := requestsFor(keys)
	states := make([]feed.State, len(keys))
	for i := range reqs {
		reqs[i].Head = true
	}
	for i, r := range c.doMany(ctx, events.OpGet, reqs, []Option{Level(events.LevelQuorum)}) {
		states[i] = feed.State{Version: r.Version, Live: r.Err == nil}
		if !errors.Is(r.Err, events.ErrNotFound) {
			states[i].Err = r.Err
		}
	}
	return states
}
