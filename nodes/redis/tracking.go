package redis

import (
	"bytes"
	"strings"

	"dht/events"
	"dht/nodes/redis/command"
	"dht/nodes/tcp/resp"
)

// CLIENT TRACKING lets clients cache values and receive invalidations. A read is recorded before it is sent to any
// node, and invalidations are written only between replies. A client is therefore notified of every change that is
// newer than the value it received.

// tracker is the state of CLIENT TRACKING in a session.
type tracker struct {
	mode     trackingMode
	prefixes [][]byte // BCAST prefixes; nil: only keys that the client has read are tracked
	noLoop   bool     // reported but ignored, because events do not identify the writer
	next     cachingHint
	queued   [][]byte // keys that EXEC will read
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
			s.subscriber.Read(key)
			return nil
		})
	}
	switch {
	case cmd.name == "EXEC":
		for _, key := range t.queued {
			s.subscriber.Read(key)
		}
		t.next, t.queued = cachingDefault, nil
	case cmd.name != "MULTI" && s.transaction == nil:
		t.next, t.queued = cachingDefault, nil
	}
}

func (s *session) untrack() {
	if s.tracker != nil {
		s.subscriber.Untrack()
		s.tracker = nil
	}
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
	if err := s.subscriber.Track(tr.prefixes); err != nil {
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
