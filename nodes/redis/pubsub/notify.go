package pubsub

import (
	"bytes"
	"fmt"
	"strings"
	"sync"

	"dht/events"
	"dht/nodes/redis/command"
	"dht/nodes/redis/glob"
)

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

// NotifySetting is the setting that selects notifications.
const NotifySetting = "notify-keyspace-events"

// The flags of [NotifySetting], in Redis's order.
const (
	allNotifyFlags  = "g$lshzxetdnKEm"
	allEventClasses = "g$lshzxetd" // abbreviated as A
)

// notifications maps an event type to its Redis event name and class flag.
var notifications = map[events.EventType]struct{ word, flag string }{
	events.EventPut: {"set", "$"}, events.EventDelete: {"del", "g"}, events.EventExpire: {"expired", "x"},
}

// Scope returns the key or key prefix that a user needs access to for a channel or pattern. That is the name itself,
// except for notifications: a keyspace channel needs its key, and the others need all keys.
func Scope(name []byte, pattern bool) []byte {
	if pattern {
		name = glob.Prefix(name)
	}
	if key, ok := bytes.CutPrefix(name, []byte(notifyPrefix+keyChannel)); ok {
		return key
	}
	if bytes.HasPrefix(name, []byte(notifyPrefix)) || pattern && strings.HasPrefix(notifyPrefix, string(name)) {
		return nil
	}
	return name
}

// SetNotifyFlags sets [NotifySetting].
func (h *Hub) SetNotifyFlags(text string) error {
	text = strings.ReplaceAll(text, "A", allEventClasses)
	if strings.Trim(text, allNotifyFlags) != "" {
		return command.Error(fmt.Sprintf("ERR CONFIG SET failed (possibly related to argument '%s') - "+
			"Invalid event class character. Use 'Ag$lshzxeKEtmdn'.", NotifySetting))
	}
	flags := ""
	for _, flag := range allNotifyFlags {
		if strings.ContainsRune(text, flag) {
			flags += string(flag)
		}
	}
	h.notifyFlags.Store(&flags)
	return nil
}

// NotifyFlags returns the value of [NotifySetting].
func (h *Hub) NotifyFlags() string {
	flags := h.notifyFlags.Load()
	if flags == nil {
		return "AKE"
	}
	return strings.Replace(*flags, allEventClasses, "A", 1)
}

// wantsNotifications reports whether a subscription receives keyspace notifications. A catch-all pattern does only
// after notify-keyspace-events has been set, because its client would not expect them otherwise.
func (h *Hub) wantsNotifications(name string, pattern bool) bool {
	return strings.HasPrefix(name, notifyPrefix) ||
		pattern && h.notifyFlags.Load() != nil && strings.HasPrefix(notifyPrefix, string(glob.Prefix([]byte(name))))
}

// notify sends the invalidations and keyspace notifications for a change.
func (h *Hub) notify(e events.Event) {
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

func (h *Hub) sendNotification(channel, text []byte) {
	h.each(channel, func(sub *Subscriber, pattern []byte, notified bool) {
		if notified {
			sub.send(pattern, channel, text)
		}
	})
}
