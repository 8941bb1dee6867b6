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

// CLIENT TRACKING lets clients cache values and receive invalidations. A read is recorded before it is sent to any
// node, and invalidations are written only between replies. A client is therefore notified of every change that is
// newer than the value it received.

// tracker is a client with tracking enabled. Only its session uses mode, next and queued.
type tracker struct {
	subscriber *subscriber
	mode       trackingMode
	prefixes   [][]byte // BCAST prefixes; nil: only keys that the client has read are tracked
	noLoop     bool     // reported but ignored, because events do not identify the writer
	next       cachingHint
	queued     [][]byte // keys that EXEC will read
}

// trackingMode selects which of a client's reads are tracked.
type trackingMode int

const (
	trackAll    trackingMode = iota
	trackOptIn               // only those after CLIENT CACHING YES
	trackOptOut              // all but those after CLIENT CACHING NO
)

// cachingHint is the CLIENT CACHING setting for the next command.
type cachingHint int

const (
	cachingDefault cachingHint = iota
	cachingYes
	cachingNo
)

// tracking records which clients have read which keys. It is safe for concurrent use.
type tracking struct {
	mu       sync.Mutex // guards the fields below
	readers  map[string][]*tracker
	trackers map[*tracker]bool
}

// maxTracked limits the number of tracked keys. Beyond it, arbitrary keys are invalidated and dropped.
const maxTracked = 1 << 20

func (t *tracking) add(tr *tracker) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.trackers == nil {
		t.readers, t.trackers = map[string][]*tracker{}, map[*tracker]bool{}
	}
	t.trackers[tr] = true
}

// remove unregisters a client. Its reads are dropped lazily, when the keys change.
func (t *tracking) remove(tr *tracker) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.trackers, tr)
	if len(t.trackers) == 0 {
		t.readers = map[string][]*tracker{}
	}
}

// recordRead records that a client is about to read key.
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
	readers = slices.DeleteFunc(readers, func(other *tracker) bool { return !t.trackers[other] }) // drop stale entries
	t.readers[string(key)] = append(readers, tr)
}

// handleEvent sends the invalidations for a change. It does not deduplicate events: the copies of a key change one
// after another, and a client may have read an old copy in between.
func (t *tracking) handleEvent(e events.Event) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e.Type == events.EventLost || e.Lost > 0 { // any key may have changed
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

// invalidate notifies the readers that are still registered. mu must be held.
func (t *tracking) invalidate(readers []*tracker, key []byte) {
	for _, tr := range readers {
		if t.trackers[tr] {
			tr.invalidate(key)
		}
	}
}

// invalidate sends an invalidation for key, or for all keys if key is nil.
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

// cachesNext reports whether the client caches what its next command reads.
func (t *tracker) cachesNext() bool {
	switch t.mode {
	case trackOptIn:
		return t.next == cachingYes
	case trackOptOut:
		return t.next != cachingNo
	}
	return true
}

// track records the keys that a command is about to read, if the client caches them.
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

func (s *session) untrack() {
	if s.tracker != nil {
		s.server.subscriptions.untrack(s.tracker)
		s.tracker = nil
	}
}

// track registers a tracker and starts listening for changes.
func (h *subscriptions) track(tr *tracker) error {
	h.changeMu.Lock()
	defer h.changeMu.Unlock()
	h.tracking.add(tr) // before the first change can arrive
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
	errRedirect command.Error = "ERR REDIRECT is not supported: " +
		"use RESP3 (HELLO 3), and invalidations arrive on the same connection"
	errTracking command.Error = "ERR You can't switch BCAST mode on/off before disabling tracking for this client, " +
		"and then re-enabling it with a different mode."
	errCaching command.Error = "ERR CLIENT CACHING can be called only when the client is in tracking mode with " +
		"OPTIN or OPTOUT mode enabled"
	errCachingMode command.Error = "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode, " +
		"NO in OPTOUT mode."
)

// replyTracking implements CLIENT TRACKING.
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

// parseTracker parses the options of CLIENT TRACKING.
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

// replyCaching implements CLIENT CACHING.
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

// redirectID returns 0 if invalidations arrive on the same connection, and -1 if tracking is off.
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

// flags returns the tracking options as CLIENT TRACKINGINFO names them.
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
