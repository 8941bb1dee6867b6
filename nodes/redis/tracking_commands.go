package redis

import (
	"slices"
	"strings"

	"dht/events"
	"dht/nodes/database"
	"dht/nodes/redis/command"
	"dht/nodes/tcp/resp"
)

// This file has the commands that turn client-side caching on and off, and its options. tracking.go explains how a
// session keeps the client's cache valid.

// trackingOptions are the options of CLIENT TRACKING ON.
type trackingOptions struct {
	mode      trackingMode
	broadcast bool     // invalidate all keys with one of the prefixes, instead of those that were read
	prefixes  []string // without the prefix of a database

	// noLoop turns off the invalidation that precedes the reply to the client's own write. The client still gets an
	// invalidation from the node's registry of tracked keys, because the registry cannot tell who made a change.
	noLoop bool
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
		return t.hint == cachingYes
	case trackOptOut:
		return t.hint != cachingNo
	}
	return true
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
	o, err := parseTrackingOptions(c.Args[3:])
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
	case s.tracker != nil && s.tracker.broadcast != o.broadcast:
		return errTracking
	}

	// A repeated CLIENT TRACKING ON adds to the prefixes, and keeps the tracked keys.
	if s.tracker != nil {
		o.prefixes = append(o.prefixes, s.tracker.prefixes...)
	}
	slices.Sort(o.prefixes)
	o.prefixes = slices.Compact(o.prefixes)
	if err := s.startTracking(c.db, o.prefixes); err != nil {
		return err
	}

	// onRead reports the keys that a transaction reads. OnWrite invalidates the client's own writes before their
	// replies, which NOLOOP turns off.
	s.tracker = &tracker{trackingOptions: o}
	s.onRead = s.tracker.confirmRead
	s.env.OnWrite = s.onWrite
	if o.noLoop {
		s.env.OnWrite = nil
	}
	return replyOK(s, c)
}

func parseTrackingOptions(args [][]byte) (o trackingOptions, err error) {
	for i := 0; i < len(args); i++ {
		switch option := strings.ToUpper(string(args[i])); {
		case option == "BCAST":
			o.broadcast = true
		case option == "OPTIN" && o.mode != trackOptOut:
			o.mode = trackOptIn
		case option == "OPTOUT" && o.mode != trackOptIn:
			o.mode = trackOptOut
		case option == "NOLOOP":
			o.noLoop = true
		case option == "PREFIX" && i+1 < len(args):
			i++
			o.prefixes = append(o.prefixes, string(args[i]))
		case option == "REDIRECT" && i+1 < len(args):
			return o, errRedirect
		default:
			return o, command.ErrSyntax
		}
	}

	switch {
	case o.prefixes != nil && !o.broadcast:
		return o, command.Error("ERR PREFIX option requires BCAST mode to be enabled")
	case o.broadcast && o.mode != trackAll:
		return o, command.Error("ERR OPTIN and OPTOUT are not compatible with BCAST")
	case o.broadcast && o.prefixes == nil:
		o.prefixes = []string{""} // all keys
	}
	return o, nil
}

// replyCaching implements CLIENT CACHING.
func replyCaching(s *session, c *call) error {
	yes := resp.Is(c.Args[2], "YES")
	no := resp.Is(c.Args[2], "NO")
	switch {
	case !yes && !no:
		return command.ErrSyntax
	case s.tracker == nil || s.tracker.mode == trackAll:
		return errCaching
	case yes && s.tracker.mode == trackOptIn:
		s.tracker.hint = cachingYes
	case no && s.tracker.mode == trackOptOut:
		s.tracker.hint = cachingNo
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
	flags := []string{"off"}
	prefixes := []string(nil)
	if t := s.tracker; t != nil {
		flags = t.flags()
		prefixes = t.prefixes
	}

	s.out.Map(3)
	s.out.Text("flags")
	s.out.Set(len(flags))
	command.WriteTexts(&s.out, flags...)
	s.out.Text("redirect")
	s.out.Int(redirectID(s))
	s.out.Text("prefixes")
	s.out.Array(len(prefixes))
	command.WriteTexts(&s.out, prefixes...)
	return nil
}

// flags returns the tracking options as CLIENT TRACKINGINFO names them.
func (t *tracker) flags() []string {
	flags := []string{"on"}
	for _, flag := range []struct {
		name string
		set  bool
	}{
		{"bcast", t.broadcast}, {"optin", t.mode == trackOptIn}, {"optout", t.mode == trackOptOut},
		{"caching-yes", t.hint == cachingYes}, {"caching-no", t.hint == cachingNo}, {"noloop", t.noLoop},
	} {
		if flag.set {
			flags = append(flags, flag.name)
		}
	}
	return flags
}

// trackDatabase extends tracking, if it is on, to a database that the client selects.
func (s *session) trackDatabase(db database.DB) error {
	if s.tracker == nil {
		return nil
	}
	return s.startTracking(db, s.tracker.prefixes)
}

// startTracking makes the node's registry of tracked keys send invalidations to the client. They cover the keys that
// the client reads in db, and the keys in db that begin with one of the prefixes.
func (s *session) startTracking(db database.DB, prefixes []string) error {
	var keyPrefixes []string
	for _, prefix := range prefixes {
		key := db.Key([]byte(prefix))
		if err := s.user.MayUse(events.OpGet, key); err != nil {
			return noPermission(err)
		}
		keyPrefixes = append(keyPrefixes, string(key))
	}

	s.ensureSubscriber()
	// A client that tracks prefixes is disconnected when its rights change; see [subscriber.adoptRights].
	s.subscriber.listens = s.subscriber.listens || len(prefixes) > 0
	if err := s.subscriber.Track(keyPrefixes); err != nil {
		return err
	}
	s.subscriber.UseDatabase(db.Number)
	return nil
}

// untrack turns tracking off, if it is on.
func (s *session) untrack() {
	if s.tracker != nil {
		s.subscriber.Untrack()
		s.tracker = nil
		s.onRead = nil
		s.env.OnWrite = nil
	}
}
