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
	subscriber *subscriber
	mode       trackingMode
	prefixes   [][]byte // of the keys that it is told of, whether it has read them or not; nil: only of those that it has
	noLoop     bool     // it would hear less, if anybody knew who has changed a key
	next       cachingHint
	queued     [][]byte // keys that EXEC is to read
}

// trackingMode says which of the keys that a client reads it keeps.
type trackingMode int

const (
	trackAll    trackingMode = iota
	trackOptIn               // those after CLIENT CACHING YES
	trackOptOut              // all but those after CLIENT CACHING NO
)

// cachingHint is what the client has said of its next command.
type cachingHint int

const (
	cachingDefault cachingHint = iota
	cachingYes
	cachingNo
)

// tracking knows which client has read which keys. Safe for concurrent use.
type tracking struct {
	mu       sync.Mutex // guards what follows
	readers  map[string][]*tracker
	trackers map[*tracker]bool
}

// maxTracked is how many keys are known to be read; whoever has read another one is told that it has changed.
const maxTracked = 1 << 20

func (t *tracking) add(tr *tracker) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.trackers == nil {
		t.readers, t.trackers = map[string][]*tracker{}, map[*tracker]bool{}
	}
	t.trackers[tr] = true
}

// remove forgets a client. What it has read is forgotten when that changes.
func (t *tracking) remove(tr *tracker) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if delete(t.trackers, tr); len(t.trackers) == 0 {
		t.readers = map[string][]*tracker{}
	}
}

// recordRead notes that a client is about to read a key.
func (t *tracking) recordRead(tr *tracker, key []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	readers := t.readers[string(key)]
	if slices.Contains(readers, tr) {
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
	t.readers[string(key)] = append(readers, tr)
}

// handleEvent tells clients what has changed. Several copies of a key change one after the other, and each may have been read
// in between: so each change counts.
func (t *tracking) handleEvent(e events.Event) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e.Type == events.EventLost || e.Lost > 0 { // nobody knows what has changed
		for tr := range t.trackers {
			tr.invalidate(nil)
		}
		clear(t.readers)
	}
	if len(e.Key) == 0 {
		return
	}
	t.invalidate(t.readers[string(e.Key)], e.Key)
	delete(t.readers, string(e.Key))
	for tr := range t.trackers {
		if slices.ContainsFunc(tr.prefixes, func(prefix []byte) bool { return bytes.HasPrefix(e.Key, prefix) }) {
			tr.invalidate(e.Key)
		}
	}
}

// invalidate tells those of some clients that are still here. mu must be held.
func (t *tracking) invalidate(readers []*tracker, key []byte) {
	for _, tr := range readers {
		if t.trackers[tr] {
			tr.invalidate(key)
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
	if !t.subscriber.add(w.Buf, maxSubscriberBacklog) {
		_ = t.subscriber.session.conn.Close()
	}
}

// cachesNext reports whether the client keeps what its next command reads.
func (t *tracker) cachesNext() bool {
	switch t.mode {
	case trackOptIn:
		return t.next == cachingYes
	case trackOptOut:
		return t.next != cachingNo
	}
	return true
}

// track notes what a command is about to read, for a client that keeps it.
func (s *session) track(cmd *handler, args [][]byte) {
	t := s.tracker
	if t.prefixes == nil && t.cachesNext() && !cmd.write {
		_ = cmd.keys.Each(args, func(key []byte) error {
			if s.transaction != nil && !s.transaction.aborted { // EXEC reads it
				t.queued = append(t.queued, bytes.Clone(key))
			}
			s.server.subscriptions.tracking.recordRead(t, key)
			return nil
		})
	}
	switch {
	case cmd.name == "EXEC":
		for _, key := range t.queued {
			s.server.subscriptions.tracking.recordRead(t, key)
		}
		t.next, t.queued = cachingDefault, nil
	case cmd.name != "MULTI" && s.transaction == nil:
		t.next, t.queued = cachingDefault, nil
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
func (h *subscriptions) track(tr *tracker) error {
	h.changeMu.Lock()
	defer h.changeMu.Unlock()
	h.tracking.add(tr) // before the first change is heard
	if err := h.changes.acquire(func() (func(), error) { return h.channels.Watch(h.notify) }); err != nil {
		h.tracking.remove(tr)
		return err
	}
	return nil
}

func (h *subscriptions) untrack(tr *tracker) {
	h.changeMu.Lock()
	defer h.changeMu.Unlock()
	h.tracking.remove(tr)
	h.changes.release()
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
	tr, broadcast, err := parseTracker(c.Args[3:])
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
	for _, prefix := range tr.prefixes {
		if err := s.user.MayUse(events.OpGet, prefix); err != nil {
			return noPermission(err)
		}
	}
	if s.subscriber == nil {
		s.subscriber = newSubscriber(s)
	}
	s.untrack()
	tr.subscriber = s.subscriber
	if err := s.server.subscriptions.track(tr); err != nil {
		return err
	}
	s.tracker = tr
	return replyOK(s, c)
}

// parseTracker reads the options of CLIENT TRACKING.
func parseTracker(args [][]byte) (t *tracker, broadcast bool, err error) {
	t = &tracker{}
	for i := 0; i < len(args); i++ {
		switch option := strings.ToUpper(string(args[i])); {
		case option == "BCAST":
			broadcast = true
		case option == "OPTIN" && t.mode != trackOptOut:
			t.mode = trackOptIn
		case option == "OPTOUT" && t.mode != trackOptIn:
			t.mode = trackOptOut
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
	case broadcast && t.mode != trackAll:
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
	case s.tracker == nil || s.tracker.mode == trackAll:
		return errCaching
	case yes && s.tracker.mode == trackOptIn:
		s.tracker.next = cachingYes
	case no && s.tracker.mode == trackOptOut:
		s.tracker.next = cachingNo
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
		set  bool
	}{
		{"bcast", t.prefixes != nil}, {"optin", t.mode == trackOptIn}, {"optout", t.mode == trackOptOut},
		{"caching-yes", t.next == cachingYes}, {"caching-no", t.next == cachingNo}, {"noloop", t.noLoop},
	} {
		if flag.set {
			flags = append(flags, flag.name)
		}
	}
	return flags
}
