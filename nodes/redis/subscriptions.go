package redis

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"dht/events"
	"dht/nodes/redis/command"
)

// Channels carries published messages and key changes between nodes. It must be safe for concurrent use.
type Channels interface {
	// Publish sends a message to the other nodes.
	Publish(channel, message []byte) error
	// Listen calls handle for each message from another node, until stop is called.
	Listen(handle func(channel, message []byte)) (stop func(), err error)
	// Watch calls handle for each key change, possibly once per copy, until stop is called. An event of type
	// [events.EventLost] means that changes may have been missed.
	Watch(handle func(events.Event)) (stop func(), err error)
}

// subscriber is a client that receives pushed messages.
type subscriber struct {
	feed
	proto atomic.Int32 // RESP version

	channels, patterns map[string]bool // used only by its session; true if the subscription receives notifications
}

// maxSubscriberBacklog limits the unread bytes of a subscriber. Beyond it the client is disconnected, as in Redis.
const maxSubscriberBacklog = 8 << 20

// newSubscriber starts the feed that pushes messages to s between its replies.
func newSubscriber(s *session) *subscriber {
	sub := &subscriber{feed: newFeed(s), channels: map[string]bool{}, patterns: map[string]bool{}}
	sub.proto.Store(int32(s.out.Proto))
	s.writeMu.Lock() // unlocked by session.process
	s.hasFeed = true
	s.server.background.Go(func() {
		sub.run(sub.swap, func(text []byte) error {
			s.writeMu.Lock()
			defer s.writeMu.Unlock()
			return s.write(text)
		})
	})
	return sub
}

func (sub *subscriber) table(patterns bool) map[string]bool {
	if patterns {
		return sub.patterns
	}
	return sub.channels
}

// send queues a message, or disconnects a client that reads too slowly.
func (sub *subscriber) send(pattern, channel, text []byte) {
	if !sub.add(appendMessage(nil, int(sub.proto.Load()), pattern, channel, text), maxSubscriberBacklog) {
		_ = sub.session.conn.Close()
	}
}

// subscriptions holds the subscriptions of all clients of a node. It is safe for concurrent use.
type subscriptions struct {
	channels    Channels // nil without a bus
	seen        seenChanges
	tracking    tracking
	notifyFlags atomic.Pointer[string] // notify-keyspace-events; nil if never set

	changeMu sync.Mutex // serializes subscribing and unsubscribing
	messages sharedListener
	changes  sharedListener
	size     atomic.Int64 // estimated bytes of all subscriptions

	mu       sync.RWMutex // guards the fields below
	byName   map[string]map[*subscriber]bool
	patterns map[string]map[*subscriber]bool
}

// sharedListener is a reference-counted listener on [Channels].
type sharedListener struct {
	refs int
	stop func()
}

func (l *sharedListener) acquire(start func() (func(), error)) (err error) {
	if l.refs == 0 {
		if l.stop, err = start(); err != nil {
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

func (h *subscriptions) table(patterns bool) *map[string]map[*subscriber]bool {
	if patterns {
		return &h.patterns
	}
	return &h.byName
}

// maxSubscriptionBytes limits the memory of all subscriptions of a node.
const maxSubscriptionBytes = 64 << 20

const errSubscriptions command.Error = "ERR the clients of this node have too many subscriptions"

// subscriptionSize estimates the memory that a subscription uses.
func subscriptionSize(name string) int64 { return int64(len(name)) + 256 }

func (h *subscriptions) add(sub *subscriber, name string, patterns bool) error {
	own := sub.table(patterns)
	if _, known := own[name]; known {
		return nil
	}
	notified := h.wantsNotifications(name, patterns)
	h.changeMu.Lock()
	defer h.changeMu.Unlock()
	if h.size.Load()+subscriptionSize(name) > maxSubscriptionBytes {
		return errSubscriptions
	}
	if h.channels != nil {
		if err := h.listen(notified); err != nil {
			return err
		}
	}
	own[name] = notified
	h.size.Add(subscriptionSize(name))
	h.mu.Lock()
	defer h.mu.Unlock()
	all := h.table(patterns)
	if *all == nil {
		*all = map[string]map[*subscriber]bool{}
	}
	if (*all)[name] == nil {
		(*all)[name] = map[*subscriber]bool{}
	}
	(*all)[name][sub] = notified
	return nil
}

// listen acquires the message listener and, if notified is set, the change listener.
func (h *subscriptions) listen(notified bool) error {
	handle := func(channel, text []byte) { h.deliver(channel, text) }
	if err := h.messages.acquire(func() (func(), error) { return h.channels.Listen(handle) }); err != nil {
		return err
	}
	if !notified {
		return nil
	}
	err := h.changes.acquire(func() (func(), error) { return h.channels.Watch(h.notify) })
	if err != nil {
		h.messages.release()
	}
	return err
}

func (h *subscriptions) remove(sub *subscriber, name string, patterns bool) {
	own := sub.table(patterns)
	notified, known := own[name]
	if !known {
		return
	}
	delete(own, name)
	h.size.Add(-subscriptionSize(name))
	h.mu.Lock()
	all := *h.table(patterns)
	delete(all[name], sub)
	if len(all[name]) == 0 {
		delete(all, name)
	}
	h.mu.Unlock()
	if h.channels == nil {
		return
	}
	h.changeMu.Lock()
	defer h.changeMu.Unlock()
	h.messages.release()
	if notified {
		h.changes.release()
	}
}

// deliver sends a message to the local subscribers and returns their number.
func (h *subscriptions) deliver(channel, text []byte) (n int64) {
	h.each(channel, func(sub *subscriber, pattern []byte) {
		sub.send(pattern, channel, text)
		n++
	})
	return n
}

// each calls do for each local subscriber of channel, with the matching pattern or nil.
func (h *subscriptions) each(channel []byte, do func(sub *subscriber, pattern []byte)) {
	h.eachMatch(channel, func(sub *subscriber, pattern []byte, _ bool) { do(sub, pattern) })
}

// eachMatch is like each, and also passes whether the subscription receives notifications.
func (h *subscriptions) eachMatch(channel []byte, do func(sub *subscriber, pattern []byte, notified bool)) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	for sub, notified := range h.byName[string(channel)] {
		do(sub, nil, notified)
	}
	for pattern, all := range h.patterns {
		if !matches([]byte(pattern), channel) {
			continue
		}
		for sub, notified := range all {
			do(sub, []byte(pattern), notified)
		}
	}
}

// names returns the channels or patterns that have subscribers.
func (h *subscriptions) names(patterns bool) []string {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return slices.Sorted(maps.Keys(*h.table(patterns)))
}

// count returns the number of subscribers of a channel.
func (h *subscriptions) count(name string) int {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return len(h.byName[name])
}

// seenChanges deduplicates recent changes, because every owner of a key reports the same change.
type seenChanges struct {
	mu    sync.Mutex // guards the fields below
	known map[change]bool
	order []change // oldest first
}

type change struct {
	kind    events.EventType
	version events.Version
}

const maxSeen = 16_384

func (s *seenChanges) isNew(e events.Event) bool {
	c := change{e.Type, e.Version}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.known[c] {
		return false
	}
	if s.known == nil {
		s.known = map[change]bool{}
	}
	if len(s.order) == maxSeen {
		delete(s.known, s.order[0])
		s.order = s.order[1:]
	}
	s.known[c] = true
	s.order = append(s.order, c)
	return true
}

// Channel names of keyspace notifications. Each change is published on two channels.
const (
	notifyPrefix = "__key"
	keyChannel   = "space@0__:" // followed by the key; the message is the event
	eventChannel = "event@0__:" // followed by the event; the message is the key
)

// The setting that selects notifications, and its flags in Redis's order.
const (
	notifySetting   = "notify-keyspace-events"
	allNotifyFlags  = "g$lshzxetdnKEm"
	allEventClasses = "g$lshzxetd" // abbreviated as A
)

// notifications maps an event type to its Redis event name and class flag.
var notifications = map[events.EventType]struct{ word, flag string }{
	events.EventPut: {"set", "$"}, events.EventDelete: {"del", "g"}, events.EventExpire: {"expired", "x"},
}

// parseNotifyFlags validates and normalizes a value of notify-keyspace-events.
func parseNotifyFlags(text string) (flags string, err error) {
	text = strings.ReplaceAll(text, "A", allEventClasses)
	if strings.Trim(text, allNotifyFlags) != "" {
		return "", command.Error(fmt.Sprintf("ERR CONFIG SET failed (possibly related to argument '%s') - "+
			"Invalid event class character. Use 'Ag$lshzxeKEtmdn'.", notifySetting))
	}
	for _, flag := range allNotifyFlags {
		if strings.ContainsRune(text, flag) {
			flags += string(flag)
		}
	}
	return flags, nil
}

func formatNotifyFlags(flags string) string { return strings.Replace(flags, allEventClasses, "A", 1) }

// wantsNotifications reports whether a subscription receives keyspace notifications. A catch-all pattern does only
// after notify-keyspace-events has been set, because its client would not expect them otherwise.
func (h *subscriptions) wantsNotifications(name string, pattern bool) bool {
	return strings.HasPrefix(name, notifyPrefix) ||
		pattern && h.notifyFlags.Load() != nil && strings.HasPrefix(notifyPrefix, string(literalPrefix([]byte(name))))
}

// notify sends the invalidations and keyspace notifications for a change.
func (h *subscriptions) notify(e events.Event) {
	h.tracking.handleEvent(e)
	if e.Type == events.EventLost || !h.seen.isNew(e) {
		return
	}
	flags := allNotifyFlags
	if configured := h.notifyFlags.Load(); configured != nil {
		flags = *configured
	}
	kind := notifications[e.Type]
	if !strings.Contains(flags, kind.flag) {
		return
	}
	if strings.Contains(flags, "K") {
		h.sendNotification(append([]byte(notifyPrefix+keyChannel), e.Key...), []byte(kind.word))
	}
	if strings.Contains(flags, "E") {
		h.sendNotification([]byte(notifyPrefix+eventChannel+kind.word), e.Key)
	}
}

func (h *subscriptions) sendNotification(channel, text []byte) {
	h.eachMatch(channel, func(sub *subscriber, pattern []byte, notified bool) {
		if notified {
			sub.send(pattern, channel, text)
		}
	})
}
