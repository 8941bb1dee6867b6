package redis

import (
	"bytes"
	"slices"
	"strings"
	"sync"

	"dht/events"
	"dht/nodes/redis/command"
	"dht/nodes/tcp/resp"
)

// Clients keep values that they have read, and are told when one changes: CLIENT TRACKING. What a client reads is noted
// before any node is asked, and it is told only between replies: so it hears of each change that came after the value
// which it was given.

// tracker is a client that is told what changes. Its session alone uses what says how.
type tracker struct {
	to       *subscriber
	keeps    keeping
	prefixes [][]byte // of the keys that it is told of, whether it has read them or not; nil: only of those that it has
	noLoop   bool     // it would hear less, if anybody knew who has changed a key
	next     cached
	queued   [][]byte // keys that EXEC is to read
}

// keeping says which of the keys that a client reads it keeps.
type keeping int

const (
	keepsAll  keeping = iota
	keepsSome         // those after CLIENT CACHING YES
	keepsMost         // all but those after CLIENT CACHING NO
)

// cached is what the client has said of its next command.
type cached int

const (
	cachedUsually cached = iota
	cachedYes
	cachedNo
)

// tracking knows which client has read which keys. Safe for concurrent use.
type tracking struct {
	mu       sync.Mutex // guards what follows
	readers  map[string][]*tracker
	trackers map[*tracker]bool
}

// maxTracked is how many keys are known to be read; whoever has read another one is told that it has changed.
const maxTracked = 1 << 20

func (t *tracking) add(one *tracker) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.trackers == nil {
		t.readers, t.trackers = map[string][]*tracker{}, map[*tracker]bool{}
	}
	t.trackers[one] = true
}

// remove forgets a client. What it has read is forgotten when that changes.
func (t *tracking) remove(one *tracker) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if delete(t.trackers, one); len(t.trackers) == 0 {
		t.readers = map[string][]*tracker{}
	}
}

// read notes that a client is about to read a key.
func (t *tracking) read(one *tracker, key []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	readers := t.readers[string(key)]
	if slices.Contains(readers, one) {
		return
	}
	for old, readers := range t.readers {
		if len(t.readers) < maxTracked {
			break
		}
		t.invalidate(readers, []byte(old))
		delete(t.readers, old)
	}
	readers = slices.DeleteFunc(readers, func(other *tracker) bool { return !t.trackers[other] }) // who has left
	t.readers[string(key)] = append(readers, one)
}

// hear tells clients what has changed. Several copies of a key change one after the other, and each may have been read
// in between: so each change counts.
func (t *tracking) hear(e events.Event) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e.Type == events.EventLost || e.Lost > 0 { // nobody knows what has changed
		for one := range t.trackers {
			one.invalidate(nil)
		}
		clear(t.readers)
	}
	if len(e.Key) == 0 {
		return
	}
	t.invalidate(t.readers[string(e.Key)], e.Key)
	delete(t.readers, string(e.Key))
	for one := range t.trackers {
		if slices.ContainsFunc(one.prefixes, func(prefix []byte) bool { return bytes.HasPrefix(e.Key, prefix) }) {
			one.invalidate(e.Key)
		}
	}
}

// invalidate tells those of some clients that are still here. mu must be held.
func (t *tracking) invalidate(readers []*tracker, key []byte) {
	for _, one := range readers {
		if t.trackers[one] {
			one.invalidate(key)
		}
	}
}

// invalidate says that a key has changed; nil: all may have.
func (t *tracker) invalidate(key []byte) {
	w := resp.Writer{Proto: 3}
	w.Push(2)
	w.Text("invalidate")
	if key == nil {
		w.Null()
	} else {
		w.Array(1)
		w.Bulk(key)
	}
	if !t.to.add(w.Buf, maxHeard) {
		_ = t.to.session.conn.Close()
	}
}

// keepsNext reports whether the client keeps what its next command reads.
func (t *tracker) keepsNext() bool {
	switch t.keeps {
	case keepsSome:
		return t.next == cachedYes
	case keepsMost:
		return t.next != cachedNo
	}
	return true
}

// track notes what a command is about to read, for a client that keeps it.
func (s *session) track(cmd *handler, args [][]byte) {
	t := s.tracker
	if t.prefixes == nil && t.keepsNext() && !cmd.write {
		_ = cmd.keys.Each(args, func(key []byte) error {
			if s.transaction != nil && !s.transaction.wrong { // EXEC reads it
				t.queued = append(t.queued, bytes.Clone(key))
			}
			s.server.subscriptions.tracking.read(t, key)
			return nil
		})
	}
	switch {
	case cmd.name == "EXEC":
		for _, key := range t.queued {
			s.server.subscriptions.tracking.read(t, key)
		}
		t.next, t.queued = cachedUsually, nil
	case cmd.name != "MULTI" && s.transaction == nil:
		t.next, t.queued = cachedUsually, nil
	}
}

// untrack tells the client no more.
func (s *session) untrack() {
	if s.tracker != nil {
		s.server.subscriptions.untrack(s.tracker)
		s.tracker = nil
	}
}

// track begins to tell a client what changes.
func (h *subscriptions) track(one *tracker) error {
	h.changing.Lock()
	defer h.changing.Unlock()
	h.tracking.add(one) // before the first change is heard
	if err := h.changes.begin(func() (func(), error) { return h.channels.Watch(h.notify) }); err != nil {
		h.tracking.remove(one)
		return err
	}
	return nil
}

func (h *subscriptions) untrack(one *tracker) {
	h.changing.Lock()
	defer h.changing.Unlock()
	h.tracking.remove(one)
	h.changes.end()
}

const (
	errRedirect command.Error = "ERR REDIRECT is not supported: speak RESP3 (HELLO 3), and invalidations come on the same " +
		"connection"
	errTracking command.Error = "ERR You can't switch BCAST mode on/off before disabling tracking for this client, and " +
		"then re-enabling it with a different mode."
	errCaching command.Error = "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or " +
		"OPTOUT mode enabled"
	errCachingMode command.Error = "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode, NO in " +
		"OPTOUT mode."
)

// replyTracking begins or ends to tell the client what changes.
func replyTracking(s *session, c *call) error {
	one, broadcast, err := trackerOf(c.Args[3:])
	switch on := strings.ToUpper(string(c.Args[2])); {
	case err != nil:
		return err
	case on == "OFF":
		s.untrack()
		return replyOK(s, c)
	case on != "ON":
		return command.ErrSyntax
	case s.out.Proto != 3:
		return errRedirect
	case s.server.Channels == nil:
		return errNoBus
	case s.tracker != nil && (s.tracker.prefixes != nil) != broadcast:
		return errTracking
	}
	for _, prefix := range one.prefixes {
		if err := s.user.MayUse(events.OpGet, prefix); err != nil {
			return noPermission(err)
		}
	}
	if s.subscriber == nil {
		s.subscriber = newSubscriber(s)
	}
	s.untrack()
	one.to = s.subscriber
	if err := s.server.subscriptions.track(one); err != nil {
		return err
	}
	s.tracker = one
	return replyOK(s, c)
}

// trackerOf reads the options of CLIENT TRACKING.
func trackerOf(args [][]byte) (t *tracker, broadcast bool, err error) {
	t = &tracker{}
	for i := 0; i < len(args); i++ {
		switch option := strings.ToUpper(string(args[i])); {
		case option == "BCAST":
			broadcast = true
		case option == "OPTIN" && t.keeps != keepsMost:
			t.keeps = keepsSome
		case option == "OPTOUT" && t.keeps != keepsSome:
			t.keeps = keepsMost
		case option == "NOLOOP":
			t.noLoop = true
		case option == "PREFIX" && i+1 < len(args):
			i++
			t.prefixes = append(t.prefixes, bytes.Clone(args[i]))
		case option == "REDIRECT" && i+1 < len(args):
			return nil, false, errRedirect
		default:
			return nil, false, command.ErrSyntax
		}
	}
	switch {
	case t.prefixes != nil && !broadcast:
		return nil, false, command.Error("ERR PREFIX option requires BCAST mode to be enabled")
	case broadcast && t.keeps != keepsAll:
		return nil, false, command.Error("ERR OPTIN and OPTOUT are not compatible with BCAST")
	case broadcast && t.prefixes == nil:
		t.prefixes = [][]byte{{}}
	}
	return t, broadcast, nil
}

// replyCaching takes whether the client keeps what its next command reads.
func replyCaching(s *session, c *call) error {
	yes, no := resp.Is(c.Args[2], "YES"), resp.Is(c.Args[2], "NO")
	switch {
	case !yes && !no:
		return command.ErrSyntax
	case s.tracker == nil || s.tracker.keeps == keepsAll:
		return errCaching
	case yes && s.tracker.keeps == keepsSome:
		s.tracker.next = cachedYes
	case no && s.tracker.keeps == keepsMost:
		s.tracker.next = cachedNo
	default:
		return errCachingMode
	}
	return replyOK(s, c)
}

func replyGetRedir(s *session, _ *call) error {
	s.out.Int(redirectID(s))
	return nil
}

// redirectID is 0 where invalidations come on the same connection, and -1 where none come.
func redirectID(s *session) int64 {
	if s.tracker == nil {
		return -1
	}
	return 0
}

func replyTrackingInfo(s *session, _ *call) error {
	flags, prefixes := []string{"off"}, [][]byte(nil)
	if t := s.tracker; t != nil {
		flags, prefixes = t.flags(), t.prefixes
	}
	s.out.Map(3)
	s.out.Text("flags")
	s.out.Set(len(flags))
	command.WriteTexts(&s.out, flags...)
	s.out.Text("redirect")
	s.out.Int(redirectID(s))
	s.out.Text("prefixes")
	s.out.Array(len(prefixes))
	for _, prefix := range prefixes {
		s.out.Bulk(prefix)
	}
	return nil
}

// flags are how the client is told, in Redis's words.
func (t *tracker) flags() []string {
	flags := []string{"on"}
	for _, flag := range []struct {
		name string
		is   bool
	}{
		{"bcast", t.prefixes != nil}, {"optin", t.keeps == keepsSome}, {"optout", t.keeps == keepsMost},
		{"caching-yes", t.next == cachedYes}, {"caching-no", t.next == cachedNo}, {"noloop", t.noLoop},
	} {
		if flag.is {
			flags = append(flags, flag.name)
		}
	}
	return flags
}
