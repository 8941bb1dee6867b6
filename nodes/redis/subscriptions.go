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

// Channels bring what is published here to the other nodes, and the other way round. Safe for concurrent use.
type Channels interface {
	// Publish sends a message to the others.
	Publish(channel, message []byte) error
	// Listen calls hear with each message of others from now on, until stop.
	Listen(handle func(channel, message []byte)) (stop func(), err error)
	// Watch calls hear with each change of a key from now on, until stop: maybe once for each copy. An event of type
	// [events.EventLost] says that some may not have been heard.
	Watch(handle func(events.Event)) (stop func(), err error)
}

// subscriber is a client that hears messages.
type subscriber struct {
	feed
	proto atomic.Int32 // which RESP it speaks

	channels, patterns map[string]bool // of its session alone; true: it hears notifications by that
}

// maxSubscriberBacklog is how many bytes of messages may wait for one client to read; then it is cut off, as in Redis.
const maxSubscriberBacklog = 8 << 20

// newSubscriber begins to write to a client beside its replies.
func newSubscriber(s *session) *subscriber {
	sub := &subscriber{feed: newFeed(s), channels: map[string]bool{}, patterns: map[string]bool{}}
	sub.proto.Store(int32(s.out.Proto))
	s.writeMu.Lock() // until all is answered that has arrived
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

// send queues a message, or leaves a client that reads too slowly.
func (sub *subscriber) send(pattern, channel, text []byte) {
	if !sub.add(appendMessage(nil, int(sub.proto.Load()), pattern, channel, text), maxSubscriberBacklog) {
		_ = sub.session.conn.Close()
	}
}

// subscriptions are those of all clients of a node. Safe for concurrent use.
type subscriptions struct {
	channels    Channels // nil: there are no others
	seen        seenChanges
	tracking    tracking
	notifyFlags atomic.Pointer[string] // the notifications that somebody has asked for; nil: nobody has

	changeMu sync.Mutex // held while somebody subscribes or unsubscribes
	messages sharedListener
	changes  sharedListener
	size     atomic.Int64 // bytes that all of them take, about

	mu       sync.RWMutex // guards what follows
	byName   map[string]map[*subscriber]bool
	patterns map[string]map[*subscriber]bool
}

// sharedListener is something that is heard as long as somebody wants it.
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
	if l.refs--; l.refs == 0 {
		l.stop()
	}
}

func (h *subscriptions) table(patterns bool) *map[string]map[*subscriber]bool {
	if patterns {
		return &h.patterns
	}
	return &h.byName
}

// maxSubscriptionBytes is how many bytes the subscriptions of all clients may take.
const maxSubscriptionBytes = 64 << 20

const errSubscriptions command.Error = "ERR the clients of this node have too many subscriptions"

// subscriptionSize is about how many bytes a subscription takes.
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

// listen begins to hear what a subscription is about, notifications included if it is noticed.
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
	if delete(all[name], sub); len(all[name]) == 0 {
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

// deliver gives a message to all clients here that want it, and counts them.
func (h *subscriptions) deliver(channel, text []byte) (n int64) {
	h.each(channel, func(sub *subscriber, pattern []byte) {
		sub.send(pattern, channel, text)
		n++
	})
	return n
}

// each calls do for all clients here that want the messages of a channel, with the pattern by which they do, or nil.
func (h *subscriptions) each(channel []byte, do func(sub *subscriber, pattern []byte)) {
	h.eachMatch(channel, func(sub *subscriber, pattern []byte, _ bool) { do(sub, pattern) })
}

// eachMatch is each, and says who has asked for notifications.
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

// names are the channels or patterns that have subscribers.
func (h *subscriptions) names(patterns bool) []string {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return slices.Sorted(maps.Keys(*h.table(patterns)))
}

// count is how many clients have subscribed to a channel.
func (h *subscriptions) count(name string) int {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return len(h.byName[name])
}

// seenChanges are the last changes that were heard of: each owner of a key says the same.
type seenChanges struct {
	mu    sync.Mutex // guards what follows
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

// Redis's keyspace notifications: what happens to a key is a message to two channels.
const (
	notifyPrefix = "__key"
	keyChannel   = "space@0__:" // the key follows; the message is what happened
	eventChannel = "event@0__:" // what happened follows; the message is the key
)

// notifySetting is the setting by which clients choose what they are told of; noticeFlags are its letters, as Redis
// writes them.
const (
	notifySetting   = "notify-keyspace-events"
	allNotifyFlags  = "g$lshzxetdnKEm"
	allEventClasses = "g$lshzxetd" // is written A
)

// notice is what a change of a key is called, and the letter that stands for it.
var notifications = map[events.EventType]struct{ word, flag string }{
	events.EventPut: {"set", "$"}, events.EventDelete: {"del", "g"}, events.EventExpire: {"expired", "x"},
}

// parseNotifyFlags reads the setting.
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

// formatNotifyFlags is the setting as clients read it.
func formatNotifyFlags(flags string) string { return strings.Replace(flags, allEventClasses, "A", 1) }

// wantsNotifications reports whether a subscription is about notifications. One to everything is when somebody has asked for
// them: others would hear more than they expect.
func (h *subscriptions) wantsNotifications(name string, pattern bool) bool {
	return strings.HasPrefix(name, notifyPrefix) ||
		pattern && h.notifyFlags.Load() != nil && strings.HasPrefix(notifyPrefix, string(literalPrefix([]byte(name))))
}

// notify tells who wants to hear it what has happened to a key.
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

// sendNotification gives a notification to those who have asked for such.
func (h *subscriptions) sendNotification(channel, text []byte) {
	h.eachMatch(channel, func(sub *subscriber, pattern []byte, notified bool) {
		if notified {
			sub.send(pattern, channel, text)
		}
	})
}
