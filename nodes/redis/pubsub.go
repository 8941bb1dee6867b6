package redis

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"

	"dht/events"
	"dht/nodes/redis/command"
	"dht/nodes/tcp/resp"
	"dht/nodes/txn"
)

func pubSubCommands() []handler {
	return []handler{
		{name: "PUBLISH", arity: 3, begin: beginPublish, reply: replyPublish, write: true, since: "2.0.0",
			help: "channel message\nPublish a message to a channel, and return the number of subscribers on this node."},
		{name: "SUBSCRIBE", arity: -2, barrier: true, reply: unmuted(replySubscribe), since: "2.0.0",
			help: "channel [channel ...]\nSubscribe to channels."},
		{name: "PSUBSCRIBE", arity: -2, barrier: true, reply: unmuted(replySubscribe), since: "2.0.0",
			help: "pattern [pattern ...]\nSubscribe to channels that match patterns."},
		{name: "UNSUBSCRIBE", arity: -1, barrier: true, reply: unmuted(replyUnsubscribe), since: "2.0.0",
			help: "[channel ...]\nUnsubscribe from the given channels, or from all."},
		{name: "PUNSUBSCRIBE", arity: -1, barrier: true, reply: unmuted(replyUnsubscribe), since: "2.0.0",
			help: "[pattern ...]\nUnsubscribe from the given patterns, or from all."},
		container("PUBSUB", "2.8.0",
			handler{name: "CHANNELS", arity: -2, reply: replyChannels, since: "2.8.0",
				help: "[pattern]\nReturn the channels to which clients of this node have subscribed."},
			handler{name: "NUMPAT", arity: 2, reply: replyPatterns, since: "2.8.0",
				help: "\nCount the patterns to which clients of this node have subscribed."},
			handler{name: "NUMSUB", arity: -2, reply: replySubscribers, since: "2.8.0",
				help: "[channel ...]\nCount the clients of this node that have subscribed to channels."},
		),
	}
}

// scopeOf returns the key or key prefix that a user needs access to for a channel or pattern. That is the name itself,
// except for notifications: a keyspace channel needs its key, and the others need all keys.
func scopeOf(name []byte, pattern bool) []byte {
	if pattern {
		name = literalPrefix(name)
	}
	if key, ok := bytes.CutPrefix(name, []byte(notifyPrefix+keyChannel)); ok {
		return key
	}
	if bytes.HasPrefix(name, []byte(notifyPrefix)) || pattern && strings.HasPrefix(notifyPrefix, string(name)) {
		return nil
	}
	return name
}

func beginPublish(s *session, c *call) error {
	if err := s.user.MayUse(events.OpPut, scopeOf(c.Args[1], false)); err != nil {
		return noPermission(err)
	}
	if s.server.Channels == nil && s.server.node.Map().Len() > 1 {
		return errNoBus
	}
	return nil
}

var errNoBus = command.Error("ERR pub/sub needs the NATS bus, and this node runs without it")

func replyPublish(s *session, c *call) error {
	m := published{c.Args[1], c.Args[2]}
	if view := s.env.View(); view != nil {
		send := func() { _, _ = s.server.publish(m) } // the transaction has committed, so nothing can fail it
		if err := view.OnCommit(txn.Hook{Size: m.size(), Run: send}); err != nil {
			return err
		}
		n := int64(0)
		s.server.subscriptions.each(m.channel, func(*subscriber, []byte) { n++ })
		s.out.Int(n)
		return nil
	}
	n, err := s.server.publish(m)
	if err == nil {
		s.out.Int(n)
	}
	return err
}

// published is a message to a channel.
type published struct{ channel, text []byte }

// size estimates the memory that the message uses.
func (m published) size() int { return len(m.channel) + len(m.text) + 128 }

// publish sends a message to all subscribers in the cluster, and returns the number on this node.
func (s *Server) publish(m published) (n int64, err error) {
	if s.Channels != nil {
		if err := s.Channels.Publish(m.channel, m.text); err != nil {
			return 0, err
		}
	}
	return s.subscriptions.deliver(m.channel, m.text), nil
}

func replySubscribe(s *session, c *call) error {
	patterns := c.cmd.name[0] == 'P'
	for _, name := range c.Args[1:] {
		if err := s.user.MayUse(events.OpGet, scopeOf(name, patterns)); err != nil {
			return noPermission(err)
		}
	}
	if s.server.Channels == nil && s.server.node.Map().Len() > 1 {
		return errNoBus
	}
	if s.subscriber == nil {
		s.subscriber = newSubscriber(s)
	}
	for _, name := range c.Args[1:] {
		if err := s.server.subscriptions.add(s.subscriber, string(name), patterns); err != nil {
			return err
		}
		writeSubscribed(s, c, name)
	}
	return nil
}

// writeSubscribed confirms a subscription change, with the client's new subscription count.
func writeSubscribed(s *session, c *call, name []byte) {
	count := 0
	if s.subscriber != nil {
		count = len(s.subscriber.channels) + len(s.subscriber.patterns)
	}
	s.out.Push(3)
	s.out.Text(strings.ToLower(c.cmd.name))
	if name == nil {
		s.out.Null()
	} else {
		s.out.Bulk(name)
	}
	s.out.Int(int64(count))
}

func replyUnsubscribe(s *session, c *call) error {
	patterns := c.cmd.name[0] == 'P'
	names := c.Args[1:]
	if s.subscriber != nil && len(names) == 0 {
		for _, name := range slices.Sorted(maps.Keys(s.subscriber.table(patterns))) {
			names = append(names, []byte(name))
		}
	}
	if len(names) == 0 {
		writeSubscribed(s, c, nil)
	}
	for _, name := range names {
		if s.subscriber != nil {
			s.server.subscriptions.remove(s.subscriber, string(name), patterns)
		}
		writeSubscribed(s, c, name)
	}
	return nil
}

// unsubscribe ends all subscriptions.
func (s *session) unsubscribe() {
	if s.subscriber == nil {
		return
	}
	for _, patterns := range []bool{false, true} {
		for name := range s.subscriber.table(patterns) {
			s.server.subscriptions.remove(s.subscriber, name, patterns)
		}
	}
}

// inSubscribeMode reports whether the client is limited to subscription commands, because RESP2 cannot distinguish
// replies from messages.
func (s *session) inSubscribeMode() bool {
	return s.subscriber != nil && s.out.Proto != 3 && len(s.subscriber.channels)+len(s.subscriber.patterns) > 0
}

func subscribeModeError(name string) error {
	return command.Error(fmt.Sprintf("ERR Can't execute '%s': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / "+
		"PING / QUIT / RESET are allowed in this context", strings.ToLower(name)))
}

// visibleSubscriptions returns the channels or patterns that have subscribers and are within the user's keys.
func visibleSubscriptions(s *session, patterns bool) []string {
	return slices.DeleteFunc(s.server.subscriptions.names(patterns), func(name string) bool {
		return !s.user.Owns(scopeOf([]byte(name), patterns))
	})
}

func replyChannels(s *session, c *call) error {
	if len(c.Args) > 3 {
		return command.Error(fmt.Sprintf(
			"ERR unknown subcommand or wrong number of arguments for '%s'. Try PUBSUB HELP.", c.Args[1]))
	}
	names := visibleSubscriptions(s, false)
	if len(c.Args) == 3 {
		names = slices.DeleteFunc(names, func(name string) bool { return !matches(c.Args[2], []byte(name)) })
	}
	s.out.Array(len(names))
	command.WriteTexts(&s.out, names...)
	return nil
}

func replyPatterns(s *session, _ *call) error {
	s.out.Int(int64(len(visibleSubscriptions(s, true))))
	return nil
}

func replySubscribers(s *session, c *call) error {
	for _, name := range c.Args[2:] {
		if scope := scopeOf(name, false); !s.user.Owns(scope) {
			return noPermission(s.user.MayUse(events.OpGet, scope))
		}
	}
	s.out.Array(2 * len(c.Args[2:]))
	for _, name := range c.Args[2:] {
		s.out.Bulk(name)
		s.out.Int(int64(s.server.subscriptions.count(string(name))))
	}
	return nil
}

func allowedInSubscribeMode(name string) bool {
	switch name {
	case "SUBSCRIBE", "PSUBSCRIBE", "UNSUBSCRIBE", "PUNSUBSCRIBE", "PING", "QUIT", "RESET":
		return true
	}
	return false
}

// appendMessage appends a pushed message, or a pmessage if pattern is not nil.
func appendMessage(dst []byte, proto int, pattern, channel, text []byte) []byte {
	w := resp.Writer{Buf: dst, Proto: proto}
	if pattern == nil {
		w.Push(3)
		w.Text("message")
	} else {
		w.Push(4)
		w.Text("pmessage")
		w.Bulk(pattern)
	}
	w.Bulk(channel)
	w.Bulk(text)
	return w.Buf
}
