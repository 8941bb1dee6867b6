// Package pubsub pushes published messages, keyspace notifications and cache invalidations to the Redis clients of a
// node. It knows no connection: a [Subscriber] is a function that takes the encoded messages.
//
// Messages come from PUBLISH on any node. Notifications and invalidations come from the change feed (package feed).
// Both can be lost. Then caches are flushed, and subscribers are told or disconnected; see stale.go.
//
// Read registry.go first, then notify.go for notifications, tracking.go for client-side caching, and audience.go for
// counts. A space is the prefix of an application's keys and channels; see package database. The registry stores
// channels with that prefix, and clients name them without it.
package pubsub

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dht/nodes/feed"
	"dht/nodes/published"
	"dht/nodes/redis/command"
	"dht/nodes/redis/glob"
)

// Bus carries published messages and key changes between nodes. It must be safe for concurrent use.
type Bus interface {
	// Publish sends a message to the other nodes.
	Publish(channel, message []byte) error
	// Listen calls handle for each message from another node, until stop is called. It calls lost, possibly on another
	// goroutine, when messages may have been lost.
	Listen(handle func(channel, message []byte), lost func(published.Loss)) (stop func(), err error)
	// Watch passes the change feed to h, until stop is called. While the feed is incomplete, it calls h.Behind every
	// few seconds, possibly on another goroutine.
	Watch(h feed.Handler) (stop func(), err error)
}

// Registry holds the subscriptions of all clients of a node. It is safe for concurrent use.
type Registry struct {
	bus         Bus // nil without a bus
	log         *slog.Logger
	tracking    tracking
	notifyFlags sync.Map // notify-keyspace-events by database.Space, if it was set

	// See audience.go. Without [Registry.Announce], these are zero.
	peers     Peers
	others    audiences
	announcer *announcer

	// The node listens to the bus only while some client needs it.
	changeMu sync.Mutex     // serializes subscribing and unsubscribing
	messages sharedListener // for published messages
	changes  sharedListener // for the change feed
	size     atomic.Int64   // estimated bytes of all subscriptions
	notified atomic.Int64   // the subscriptions that receive keyspace notifications

	// See stale.go.
	lossEnded      chan struct{} // holds a token while subscribers may be stale
	nextDisconnect time.Time     // used only by disconnectStale

	mu sync.RWMutex // guards the fields below; if both are held, it is locked after changeMu
	// The subscribers of each channel and each pattern. The value is true if the subscription receives notifications.
	byName   map[string]map[*Subscriber]bool
	patterns map[string]map[*Subscriber]bool
}

// NewRegistry returns a registry without subscribers. bus is nil if the node has none.
func NewRegistry(bus Bus, log *slog.Logger) *Registry {
	return &Registry{bus: bus, log: log, lossEnded: make(chan struct{}, 1)}
}

// Publish sends a message to all subscribers in the cluster, and returns their number.
func (r *Registry) Publish(channel, text []byte) (n int64, err error) {
	if r.bus != nil {
		if err := r.bus.Publish(channel, text); err != nil {
			return 0, err
		}
	}
	return r.deliver(channel, text) + r.otherReceivers(channel), nil
}

// Receivers returns the number that [Registry.Publish] would return.
func (r *Registry) Receivers(channel []byte) (n int64) {
	r.each(channel, func(*Subscriber, []byte, bool) { n++ })
	return n + r.otherReceivers(channel)
}

// sharedListener is a reference-counted listener on [Bus].
type sharedListener struct {
	refs int
	stop func()
}

func (l *sharedListener) acquire(start func() (func(), error)) (err error) {
	if l.refs == 0 {
		l.stop, err = start()
		if err != nil {
			return err
		}
	}
	l.refs++
	return nil
}

func (l *sharedListener) release() {
	l.refs--
	if l.refs == 0 {
		l.stop()
	}
}

func (r *Registry) table(patterns bool) *map[string]map[*Subscriber]bool {
	if patterns {
		return &r.patterns
	}
	return &r.byName
}

// maxSubscriptionBytes limits the memory of all subscriptions of a node.
const maxSubscriptionBytes = 64 << 20

const errSubscriptions command.Error = "ERR the clients of this node have too many subscriptions"

// subscriptionSize estimates the memory that a subscription uses.
func subscriptionSize(name string) int64 { return int64(len(name)) + 256 }

// Subscribe adds a subscription to a channel or, if patterns is set, to a pattern.
func (sub *Subscriber) Subscribe(name string, patterns bool) error {
	r := sub.registry
	own := sub.table(patterns)
	if _, known := own[name]; known {
		return nil
	}

	// notified is set if the subscription receives keyspace notifications, for which the node must follow the change
	// feed.
	notified := r.wantsNotifications(sub.space, name, patterns)

	r.changeMu.Lock()
	defer r.changeMu.Unlock()
	if r.size.Load()+subscriptionSize(name) > maxSubscriptionBytes {
		return errSubscriptions
	}
	// Listen before anything is recorded, because that can fail.
	if r.bus != nil {
		if err := r.listen(notified); err != nil {
			return err
		}
	}

	own[name] = notified
	name = string(sub.space) + name
	r.size.Add(subscriptionSize(name))
	defer r.noteChange(topic{name, patterns})

	r.mu.Lock()
	defer r.mu.Unlock()
	all := r.table(patterns)
	if *all == nil {
		*all = map[string]map[*Subscriber]bool{}
	}
	if (*all)[name] == nil {
		(*all)[name] = map[*Subscriber]bool{}
	}
	(*all)[name][sub] = notified
	return nil
}

// listen acquires the message listener and, if notified is set, the change listener.
func (r *Registry) listen(notified bool) error {
	if err := r.messages.acquire(r.receive); err != nil {
		return err
	}
	if !notified {
		return nil
	}
	if err := r.changes.acquire(r.watch); err != nil {
		r.messages.release()
		return err
	}
	r.notified.Add(1)
	return nil
}

// receive starts delivering the messages of the bus, and disconnecting stale subscribers.
func (r *Registry) receive() (stop func(), err error) {
	deliver := func(channel, text []byte) { r.deliver(channel, text) }
	stopBus, err := r.bus.Listen(deliver, r.reportLostMessages)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { r.disconnectStale(ctx) })
	return func() {
		stopBus()
		cancel()
		running.Wait()
	}, nil
}

// Unsubscribe removes a subscription, if it exists.
func (sub *Subscriber) Unsubscribe(name string, patterns bool) {
	r := sub.registry
	own := sub.table(patterns)
	notified, known := own[name]
	if !known {
		return
	}

	delete(own, name)
	name = string(sub.space) + name
	r.size.Add(-subscriptionSize(name))

	r.mu.Lock()
	all := *r.table(patterns)
	delete(all[name], sub)
	if len(all[name]) == 0 {
		delete(all, name)
	}
	r.mu.Unlock()
	r.noteChange(topic{name, patterns})

	if r.bus == nil {
		return
	}
	r.changeMu.Lock()
	defer r.changeMu.Unlock()
	r.messages.release()
	if notified {
		r.changes.release()
		r.notified.Add(-1)
	}
}

// deliver sends a message to the local subscribers and returns their number.
func (r *Registry) deliver(channel, text []byte) (n int64) {
	r.each(channel, func(sub *Subscriber, pattern []byte, _ bool) {
		sub.send(pattern, channel, text)
		n++
	})
	return n
}

// each calls do for each local subscriber of channel, with the matching pattern or nil, and whether the subscription
// receives notifications.
func (r *Registry) each(channel []byte, do func(sub *Subscriber, pattern []byte, notified bool)) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for sub, notified := range r.byName[string(channel)] {
		do(sub, nil, notified)
	}
	for pattern, all := range r.patterns {
		if !glob.Match([]byte(pattern), channel) {
			continue
		}
		for sub, notified := range all {
			do(sub, []byte(pattern), notified)
		}
	}
}

// Names returns the channels or patterns that have subscribers on this node.
func (r *Registry) Names(patterns bool) []string {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return slices.Sorted(maps.Keys(*r.table(patterns)))
}
