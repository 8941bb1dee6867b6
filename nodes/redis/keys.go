package redis

import (
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"

	"dht/events"
	"dht/nodes/redis/command"
	"dht/nodes/redis/glob"
	"dht/nodes/tcp/resp"
)

// eachPage calls do with the keys of a listing, page by page.
func eachPage(s *session, r events.Request, do func(keys [][]byte) error) error {
	for more := true; more && !s.server.closing(); {
		p, err := listPage(s, r)
		if err == nil {
			err = do(p.keys)
		}
		if err != nil {
			return err
		}
		r, more = p.next, p.more
	}
	return nil
}

func replyKeys(s *session, c *call) error {
	pattern := c.Args[1]
	var found [][]byte
	err := eachPage(s, events.Request{Prefix: c.db.Key(glob.Prefix(pattern))}, func(keys [][]byte) error {
		for _, name := range c.db.Names(keys) {
			if glob.Match(pattern, name) {
				found = append(found, name)
			}
		}
		return nil
	})
	if err == nil {
		writeKeys(&s.out, found)
	}
	return err
}

func writeKeys(out *resp.Writer, keys [][]byte) {
	out.Array(len(keys))
	for _, key := range keys {
		out.Bulk(key)
	}
}

// scanOptions holds the arguments of SCAN.
type scanOptions struct {
	from    uint32 // [events.ScanPlace]
	pattern []byte
	count   int
	none    bool // TYPE matches no key
}

func replyScan(s *session, c *call) error {
	o, err := parseScan(c.Args)
	if err != nil {
		return err
	}
	var p page
	if !o.none {
		p, err = listPage(s, events.Request{Prefix: c.db.Key(glob.Prefix(o.pattern)), Scan: o.from, Limit: o.count})
	}
	if err != nil {
		return err
	}
	s.out.Array(2)
	if p.more {
		s.out.Text(strconv.FormatUint(uint64(p.next.Scan), 10))
	} else {
		s.out.Text("0")
	}
	names := slices.DeleteFunc(c.db.Names(p.keys), func(name []byte) bool { return !glob.Match(o.pattern, name) })
	writeKeys(&s.out, names)
	return nil
}

func parseScan(args [][]byte) (o scanOptions, err error) {
	o = scanOptions{pattern: []byte("*"), count: 10}
	cursor, err := parseCursor(string(args[1]))
	if err != nil {
		return o, command.Error("ERR invalid cursor")
	}
	o.from = 1
	// A larger cursor comes from an earlier version. Restart, because SCAN may repeat keys but not miss any.
	if cursor <= math.MaxUint32 {
		o.from = max(1, uint32(cursor))
	}
	for i := 2; i < len(args); i += 2 {
		if i+1 == len(args) {
			return o, command.ErrSyntax
		}
		switch value := args[i+1]; strings.ToUpper(string(args[i])) {
		case "MATCH":
			o.pattern = value
		case "COUNT":
			n, err := command.ParseInt(value)
			if err != nil {
				return o, err
			}
			if n < 1 {
				return o, command.ErrSyntax
			}
			o.count = int(min(n, 1000))
		case "TYPE":
			o.none = !strings.EqualFold(string(value), "string")
		default:
			return o, command.ErrSyntax
		}
	}
	return o, nil
}

// parseCursor parses a number like C's strtoul, which Redis uses: a sign is allowed, and "" is 0.
func parseCursor(text string) (uint64, error) {
	if text == "" {
		return 0, nil
	}
	digits := strings.TrimLeft(text, "+-")
	if len(text)-len(digits) > 1 {
		return 0, strconv.ErrSyntax
	}
	n, err := strconv.ParseUint(digits, 10, 64)
	if text[0] == '-' {
		n = -n
	}
	return n, err
}

// replySize counts the keys of the database, each once.
func replySize(s *session, c *call) error {
	prefix := c.db.Prefix()
	if !s.user.Owns(prefix) || s.user.May(events.OpKeys) != nil {
		return noPermission(s.user.MayCount())
	}
	if c.db == 0 {
		if n, certain := countAll(s); certain {
			s.out.Int(max(0, n+s.rewind.surplus))
			return nil
		}
	}
	var n int64
	err := eachPage(s, events.Request{Prefix: prefix}, func(keys [][]byte) error {
		n += int64(len(keys))
		return nil
	})
	if err == nil {
		s.out.Int(n)
	}
	return err
}

// maxCounted is the size up to which DBSIZE counts keys one by one. Above it, the error caused by partly replicated
// writes is negligible.
const maxCounted = 10_000

// countAll divides the sum of the nodes' key counts by the number of copies. certain is false if n is unreliable.
func countAll(s *session) (n int64, certain bool) {
	l := newListing(s, events.Request{Head: true})
	l.fetchOnce()
	if len(l.unanswered(nil)) > 0 {
		return 0, false
	}
	n = l.count
	copies := int64(min(int(l.view.Map.Copies()), l.view.Map.Len()))
	switch {
	case l.localOnly:
		return n, true
	case !l.view.Over() || copies < 1:
		return 0, false
	}
	return (n + copies/2) / copies, copies == 1 || n > maxCounted*copies
}

// replyRandomKey returns the first key after a random scan position.
func replyRandomKey(s *session, c *call) error {
	for _, from := range []uint32{1 + rand.Uint32N(math.MaxUint32), 1} {
		for r := (events.Request{Prefix: c.db.Prefix(), Scan: from, Limit: 1}); ; {
			p, err := listPage(s, r)
			switch {
			case err != nil:
				return err
			case len(p.keys) > 0:
				s.out.Bulk(c.db.Name(p.keys[rand.IntN(len(p.keys))]))
				return nil
			}
			r = p.next
			if !p.more {
				break
			}
		}
	}
	s.out.Null()
	return nil
}

// replyFlush deletes the keys of a database, or all keys if the server allows it. In the node view it deletes only
// those that this node owns.
func replyFlush(s *session, c *call) error {
	if args := c.Args[1:]; len(args) > 1 || len(args) == 1 && !resp.Is(args[0], "SYNC") && !resp.Is(args[0], "ASYNC") {
		return command.ErrSyntax
	}
	listing := events.Request{Scan: 1}
	if c.cmd.name == "FLUSHDB" && c.db != 0 {
		listing = events.Request{Prefix: c.db.Prefix()}
	} else if !s.server.AllowFlush {
		of := "of the cluster"
		if s.ownView {
			of = "of this node"
		}
		return command.Error("REFUSED " + c.cmd.name + " would delete every key " + of +
			": start this node with --allow-flush if that is what you want")
	}
	err := eachPage(s, listing, func(keys [][]byte) error { return flushKeys(s, keys) })
	if err == nil {
		s.out.Simple("OK")
	}
	return err
}

func flushKeys(s *session, keys [][]byte) error {
	defer s.batch.Reset()
	m := s.server.node.Map()
	self := m.Index(s.server.node.Name)
	for _, key := range keys {
		if !s.ownView || m.Ordinal(self, key) > 0 {
			s.env.Submit(events.OpDelete, events.Request{Key: key})
		}
	}
	s.batch.Wait()
	for i := range s.batch.Len() {
		if _, err := s.env.Outcome(i); err != nil {
			return err
		}
	}
	return nil
}
