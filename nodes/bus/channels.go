package bus

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
)

// Channels relays Redis pub/sub messages between this node, the other nodes and NATS clients. It opens a separate
// connection on first use, so that it does not receive its own messages.
type Channels struct {
	// Up returns the names of the other nodes that are up. It may be nil, and must be set before the first use.
	Up func() []string

	subjects events.Subjects
	options  nats.Options

	mu       sync.Mutex // guards the fields below
	conn     *nats.Conn // nil until first used
	closed   bool
	watchers map[int]func(events.Event) // the callbacks passed to Watch
	lastID   int                        // the latest key in watchers
}

// NewChannels returns channels that connect with the same options as conn.
func NewChannels(conn *nats.Conn, subjects events.Subjects) *Channels {
	o := conn.Opts
	o.Name += ", channels"
	o.NoEcho = true
	c := &Channels{subjects: subjects, options: o, watchers: map[int]func(events.Event){}}
	c.options.ReconnectedCB = func(*nats.Conn) { c.notifyLost() }
	c.options.AsyncErrorCB = func(_ *nats.Conn, sub *nats.Subscription, _ error) {
		if sub != nil { // a slow consumer dropped messages
			c.notifyLost()
		}
	}
	return c
}

// notifyLost tells all watchers that changes may have been lost.
func (c *Channels) notifyLost() {
	c.mu.Lock()
	all := slices.Collect(maps.Values(c.watchers))
	c.mu.Unlock()
	for _, handle := range all {
		handle(events.Event{Type: events.EventLost})
	}
}

// maxSubject is far below the length at which a NATS server closes the connection.
const maxSubject = 3 << 10

// Publish sends a message to the channel's subscribers on other nodes and on NATS.
func (c *Channels) Publish(channel, message []byte) error {
	conn, err := c.connection()
	if err != nil {
		return err
	}
	subject := c.subjects.Channel(channel)
	if len(subject) > maxSubject {
		return fmt.Errorf("%w: the channel name has %d bytes as a NATS subject, the limit is %d",
			events.ErrTooLarge, len(subject), maxSubject)
	}
	err = conn.Publish(subject, message)
	if errors.Is(err, nats.ErrMaxPayload) {
		return fmt.Errorf("%w: the NATS message limit is %d bytes, this message has %d", events.ErrTooLarge,
			conn.MaxPayload(), len(message))
	}
	return unreachable(err)
}

// Listen calls handle with each message that others publish on any channel, until stop is called. It returns when the
// NATS servers of the nodes that are up have the subscription.
func (c *Channels) Listen(handle func(channel, message []byte)) (stop func(), err error) {
	stop, err = c.subscribe(func(m *nats.Msg) { handle(c.subjects.ChannelOf(m.Subject), m.Data) }, c.subjects.Channels())
	if err == nil {
		c.awaitNodes()
	}
	return stop, err
}

// confirmSubscriptionTimeout limits the wait for a node that counts as up, but does not respond.
const confirmSubscriptionTimeout = time.Second

// awaitNodes makes a round trip to each node that is up. A NATS server forwards a subscription before it reads the
// connection's next message, and over the same route or leaf link. A node's response therefore proves that its server,
// and each one on the way, has all earlier subscriptions of the connection.
func (c *Channels) awaitNodes() {
	conn, err := c.connection()
	if err != nil || c.Up == nil {
		return
	}
	var requests sync.WaitGroup
	for _, name := range c.Up() {
		requests.Go(func() {
			// An unreachable node must not prevent subscriptions, so errors are ignored.
			_, _ = conn.Request(c.subjects.Node(name, events.OpInfo), []byte("{}"), confirmSubscriptionTimeout)
		})
	}
	requests.Wait()
}

// Watch calls handle with each change of a key, until stop is called. A key with several copies causes one event per
// copy. An event of type [events.EventLost] reports that events may be missing.
func (c *Channels) Watch(handle func(events.Event)) (stop func(), err error) {
	forget := c.addWatcher(handle)
	end, err := c.subscribe(func(m *nats.Msg) {
		if e, err := events.DecodeEvent(m.Data); err == nil {
			handle(e)
		}
	}, c.subjects.Event("*", events.EventPut), c.subjects.Event("*", events.EventDelete),
		c.subjects.Event("*", events.EventExpire))
	if err != nil {
		forget()
		return nil, err
	}
	return func() {
		forget()
		end()
	}, nil
}

// addWatcher registers handle for [Channels.notifyLost].
func (c *Channels) addWatcher(handle func(events.Event)) (forget func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lastID++
	number := c.lastID
	c.watchers[number] = handle
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.watchers, number)
	}
}

// subscribe returns once the server has registered the subscriptions.
func (c *Channels) subscribe(handle nats.MsgHandler, subjects ...string) (stop func(), err error) {
	conn, err := c.connection()
	if err != nil {
		return nil, err
	}
	var subs []*nats.Subscription
	stop = func() {
		for _, sub := range subs {
			_ = sub.Unsubscribe() // fails only if the subscription has already ended
		}
	}
	for _, subject := range subjects {
		sub, err := conn.Subscribe(subject, handle)
		if err != nil {
			stop()
			return nil, unreachable(err)
		}
		subs = append(subs, sub)
	}
	if err := conn.FlushTimeout(2 * time.Second); err != nil {
		stop()
		return nil, unreachable(err)
	}
	return stop, nil
}

func unreachable(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: the bus: %w", events.ErrUnreachable, err)
}

func (c *Channels) connection() (*nats.Conn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, unreachable(nats.ErrConnectionClosed)
	}
	if c.conn == nil {
		conn, err := c.options.Connect()
		if err != nil {
			return nil, unreachable(err)
		}
		c.conn = conn
	}
	return c.conn, nil
}

// Close flushes the published messages and closes the connection.
func (c *Channels) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.conn != nil && !c.closed {
		_ = c.conn.FlushTimeout(time.Second) // fails if the server is gone
		c.conn.Close()
	}
	c.closed = true
	return nil
}
