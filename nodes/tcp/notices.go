package tcp

import (
	"fmt"
	"strings"

	"dht/events"
)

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
		return "", replyError(fmt.Sprintf("ERR CONFIG SET failed (possibly related to argument '%s') - "+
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
