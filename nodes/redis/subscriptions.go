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
	Listen(hear func(channel, message []byte)) (stop func(), err error)
	// Watch calls hear with each change of a key from now on, until stop: maybe once for each copy. An event of type
	// [events.EventLost] says that some may not have been heard.
	Watch(hear func(events.Event)) (stop func(), err error)
}

// subscriber is a client that hears messages.
type subscriber struct {
	feed
	proto atomic.Int32 // which RESP it speaks

	channels, patterns map[string]bool // of its session alone; true: it hears notifications by that
}

// maxHeard is how many bytes of messages may wait for one client to read; then it is cut off, as in Redis.
const maxHeard = 8 << 20

// newSubscriber begins to write to a client beside its replies.
func newSubscriber(s *session) *subscriber {
	one := &subscriber{feed: newFeed(s), channels: map[string]bool{}, patterns: map[string]bool{}}
	one.proto.Store(int32(s.out.Proto))
	s.turn.Lock() // until all is answered that has arrived
	s.shared = true
	s.server.wait.Go(func() {
		one.run(one.take, func(text []byte) error {
			s.turn.Lock()
			defer s.turn.Unlock()
			return s.write(text)
		})
	})
	return one
}

func (one *subscriber) table(patterns bool) map[string]bool {
	if patterns {
		return one.patterns
	}
	return one.channels
}

// hear queues a message, or leaves a client that reads too slowly.
func (one *subscriber) hear(pattern, channel, text []byte) {
	if !one.add(appendMessage(nil, int(one.proto.Load()), pattern, channel, text), maxHeard) {
		_ = one.session.conn.Close()
	}
}

// subscriptions are those of all clients of a node. Safe for concurrent use.
type subscriptions struct {
	channels Channels // nil: there are no others
	seen     seenChanges
	tracking tracking
	noticed  atomic.Pointer[string] // the notifications that somebody has asked for; nil: nobody has

	changing sync.Mutex // held while somebody subscribes or unsubscribes
	messages listening
	changes  listening
	size     atomic.Int64 // bytes that all of them take, about

	mu       sync.RWMutex // guards what follows
	byName   map[string]map[*subscriber]bool
	patterns map[string]map[*subscriber]bool
}

// listening is something that is heard as long as somebody wants it.
type listening struct {
	wanted int
	stop   func()
}

func (l *listening) begin(start func() (func(), error)) (err error) {
	if l.wanted == 0 {
		if l.stop, err = start(); err != nil {
			return err
		}
	}
	l.wanted++
	return nil
}

func (l *listening) end() {
	if l.wanted--; l.wanted == 0 {
		l.stop()
	}
}

func (h *subscriptions) table(patterns bool) *map[string]map[*subscriber]bool {
	if patterns {
		return &h.patterns
	}
	return &h.byName
}

// maxSubscribed is how many bytes the subscriptions of all clients may take.
const maxSubscribed = 64 << 20

const errSubscriptions command.Error = "ERR the clients of this node have too many subscriptions"

// subscriptionSize is about how many bytes a subscription takes.
func subscriptionSize(name string) int64 { return int64(len(name)) + 256 }

func (h *subscriptions) add(one *subscriber, name string, patterns bool) error {
	own := one.table(patterns)
	if _, known := own[name]; known {
		return nil
	}
	isNoticed := h.isNoticed(name, patterns)
	h.changing.Lock()
	defer h.changing.Unlock()
	if h.size.Load()+subscriptionSize(name) > maxSubscribed {
		return errSubscriptions
	}
	if h.channels != nil {
		if err := h.listen(isNoticed); err != nil {
			return err
		}
	}
	own[name] = isNoticed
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
	(*all)[name][one] = isNoticed
	return nil
}

// listen begins to hear what a subscription is about, notifications included if it is noticed.
func (h *subscriptions) listen(isNoticed bool) error {
	hear := func(channel, text []byte) { h.deliver(channel, text) }
	if err := h.messages.begin(func() (func(), error) { return h.channels.Listen(hear) }); err != nil {
		return err
	}
	if !isNoticed {
		return nil
	}
	err := h.changes.begin(func() (func(), error) { return h.channels.Watch(h.notify) })
	if err != nil {
		h.messages.end()
	}
	return err
}

func (h *subscriptions) remove(one *subscriber, name string, patterns bool) {
	own := one.table(patterns)
	isNoticed, known := own[name]
	if !known {
		return
	}
	delete(own, name)
	h.size.Add(-subscriptionSize(name))
	h.mu.Lock()
	all := *h.table(patterns)
	if delete(all[name], one); len(all[name]) == 0 {
		delete(all, name)
	}
	h.mu.Unlock()
	if h.channels == nil {
		return
	}
	h.changing.Lock()
	defer h.changing.Unlock()
	h.messages.end()
	if isNoticed {
		h.changes.end()
	}
}

// deliver gives a message to all clients here that want it, and counts them.
func (h *subscriptions) deliver(channel, text []byte) (n int64) {
	h.each(channel, func(one *subscriber, pattern []byte) {
		one.hear(pattern, channel, text)
		n++
	})
	return n
}

// each calls do for all clients here that want the messages of a channel, with the pattern by which they do, or nil.
func (h *subscriptions) each(channel []byte, do func(one *subscriber, pattern []byte)) {
	h.eachOf(channel, func(one *subscriber, pattern []byte, _ bool) { do(one, pattern) })
}

// eachOf is each, and says who has asked for notifications.
func (h *subscriptions) eachOf(channel []byte, do func(one *subscriber, pattern []byte, isNoticed bool)) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	for one, isNoticed := range h.byName[string(channel)] {
		do(one, nil, isNoticed)
	}
	for pattern, all := range h.patterns {
		if !matches([]byte(pattern), channel) {
			continue
		}
		for one, isNoticed := range all {
			do(one, []byte(pattern), isNoticed)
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
	what    events.EventType
	version events.Version
}

const maxSeen = 16_384

func (s *seenChanges) isNew(e events.Event) bool {
	one := change{e.Type, e.Version}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.known[one] {
		return false
	}
	if s.known == nil {
		s.known = map[change]bool{}
	}
	if len(s.order) == maxSeen {
		delete(s.known, s.order[0])
		s.order = s.order[1:]
	}
	s.known[one] = true
	s.order = append(s.order, one)
	return true
}

// Redis's keyspace notifications: what happens to a key is a message to two channels.
const (
	notices      = "__key"
	keyChannel   = "space@0__:" // the key follows; the message is what happened
	eventChannel = "event@0__:" // what happened follows; the message is the key
)

// notification is the setting by which clients choose what they are told of; noticeFlags are its letters, as Redis
// writes them.
const (
	notification = "notify-keyspace-events"
	noticeFlags  = "g$lshzxetdnKEm"
	everyNotice  = "g$lshzxetd" // is written A
)

// notice is what a change of a key is called, and the letter that stands for it.
var noticeOf = map[events.EventType]struct{ word, flag string }{
	events.EventPut: {"set", "$"}, events.EventDelete: {"del", "g"}, events.EventExpire: {"expired", "x"},
}

// flagsOf reads the setting.
func flagsOf(text string) (flags string, err error) {
	text = strings.ReplaceAll(text, "A", everyNotice)
	if strings.Trim(text, noticeFlags) != "" {
		return "", command.Error(fmt.Sprintf("ERR CONFIG SET failed (possibly related to argument '%s') - "+
			"Invalid event class character. Use 'Ag$lshzxeKEtmdn'.", notification))
	}
	for _, flag := range noticeFlags {
		if strings.ContainsRune(text, flag) {
			flags += string(flag)
		}
	}
	return flags, nil
}

// flagsText is the setting as clients read it.
func flagsText(flags string) string { return strings.Replace(flags, everyNotice, "A", 1) }

// isNoticed reports whether a subscription is about notifications. One to everything is when somebody has asked for
// them: others would hear more than they expect.
func (h *subscriptions) isNoticed(name string, pattern bool) bool {
	return strings.HasPrefix(name, notices) ||
		pattern && h.noticed.Load() != nil && strings.HasPrefix(notices, string(literal([]byte(name))))
}

// notify tells who wants to hear it what has happened to a key.
func (h *subscriptions) notify(e events.Event) {
	h.tracking.hear(e)
	if e.Type == events.EventLost || !h.seen.isNew(e) {
		return
	}
	flags := noticeFlags
	if asked := h.noticed.Load(); asked != nil {
		flags = *asked
	}
	notice := noticeOf[e.Type]
	if !strings.Contains(flags, notice.flag) {
		return
	}
	if strings.Contains(flags, "K") {
		h.sendNotice(append([]byte(notices+keyChannel), e.Key...), []byte(notice.word))
	}
	if strings.Contains(flags, "E") {
		h.sendNotice([]byte(notices+eventChannel+notice.word), e.Key)
	}
}

// sendNotice gives a notification to those who have asked for such.
func (h *subscriptions) sendNotice(channel, text []byte) {
	h.eachOf(channel, func(one *subscriber, pattern []byte, isNoticed bool) {
		if isNoticed {
			one.hear(pattern, channel, text)
		}
	})
}
