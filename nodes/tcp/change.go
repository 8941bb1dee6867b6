package tcp

import (
	"fmt"
	"math/rand/v2"
	"time"

	"dht/events"
	"dht/nodes/tcp/resp"
)

// one asks for one key, and waits. What was answered stays until the batch is reset.
func (s *session) one(op events.Op, r events.Request) (events.Answer, error) {
	s.ask(op, r)
	s.wait()
	return s.outcome(s.asked() - 1)
}

// compareAndSwap makes one atomic step of reading a value, deciding, and writing what comes of it: when somebody else has
// written in between, it begins anew. The key keeps its expiry. decide returns nil where nothing is to be written.
func (s *session) compareAndSwap(key []byte, decide func(current []byte) (next []byte, err error)) error {
	defer s.reset()
	const pause = time.Millisecond
	for begun := time.Now(); time.Since(begun) < s.server.Timeout; {
		s.reset()
		current, err := s.current(key)
		if err != nil {
			return err
		}
		next, err := decide(current.Value)
		if err != nil || next == nil {
			return err
		}
		done, err := s.replace(key, next, &current, events.Request{Keep: true})
		if err != nil || done {
			return err
		}
		time.Sleep(rand.N(pause)) // of those who meet, one is done each time
	}
	return fmt.Errorf("%w: others write %q all the time; nothing was done", events.ErrBusy, key)
}

// current is what more than half of the owners know of a key: an older value could never be replaced.
func (s *session) current(key []byte) (events.Answer, error) {
	level := s.level
	defer func() { s.level = level }()
	if level == events.LevelOne {
		s.level = events.LevelQuorum
	}
	a, err := s.one(events.OpGet, events.Request{Key: key})
	if a.Status != events.StatusFound {
		a.Value = nil
	}
	return a, err
}

// replace writes a value in place of what stood, with the expiry that r says. It reports false where something else
// stands by now.
func (s *session) replace(key, value []byte, stood *events.Answer, r events.Request) (done bool, err error) {
	r.Key, r.Value, r.Update, r.If = key, value, events.UpdateSet, events.IfAbsent
	if stood.Status == events.StatusFound {
		r.If, r.Before = events.IfVersion, stood.Version
	}
	a, err := s.one(events.OpUpdate, r)
	return a.Status == events.StatusStored, err
}

// grown is a copy of value that has at least size bytes, zeros behind the others.
func grown(value []byte, size int64) ([]byte, error) {
	if size > events.MaxValue {
		return nil, replyError("ERR string exceeds maximum allowed size (proto-max-bulk-len)")
	}
	next := make([]byte, max(int(size), len(value)))
	copy(next, value)
	return next, nil
}

func replySetRange(s *session, c *call) error {
	at, err := integer(c.args[2])
	if err != nil {
		return err
	}
	if at < 0 {
		return replyError("ERR offset is out of range")
	}
	part, size := c.args[3], 0
	err = s.compareAndSwap(c.args[1], func(current []byte) (next []byte, err error) {
		if size = len(current); len(part) == 0 {
			return nil, nil
		}
		if next, err = grown(current, min(at, events.MaxValue)+int64(len(part))); err != nil {
			return nil, err
		}
		copy(next[at:], part)
		size = len(next)
		return next, nil
	})
	if err == nil {
		s.out.Int(int64(size))
	}
	return err
}

func replyIncrByFloat(s *session, c *call) error {
	by, err := parseFloat(c.args[2])
	if err != nil {
		return err
	}
	var sum []byte
	err = s.compareAndSwap(c.args[1], func(current []byte) (next []byte, err error) {
		sum, err = addFloat(current, by)
		return sum, err
	})
	if err == nil {
		s.out.Bulk(sum)
	}
	return err
}

func objectCommands() []command {
	return []command{container("OBJECT", "2.2.3",
		command{name: "ENCODING", arity: 3, begin: getSub, reply: replyEncoding, keys: subKey, since: "2.2.3",
			help: "key\nReturn how Redis would keep the value: int, embstr or raw."},
		command{name: "FREQ", arity: 3, begin: headSub, reply: replyFreq, keys: subKey, since: "4.0.0",
			help: "key\nRefused: nobody counts how often a key is used."},
		command{name: "IDLETIME", arity: 3, begin: headSub, reply: replyIdleTime, keys: subKey, since: "2.2.3",
			help: "key\nReturn how many seconds ago the key was written; reading it does not count."},
		command{name: "REFCOUNT", arity: 3, begin: headSub, reply: replyRefCount, keys: subKey, since: "2.2.3",
			help: "key\nReturn 1."},
	), container("MEMORY", "4.0.0",
		command{name: "USAGE", arity: -3, begin: headSub, reply: replyUsage, keys: subKey, since: "4.0.0",
			help: "key [SAMPLES count]\nReturn about how many bytes of memory a key and its value take."},
	)}
}

func getSub(s *session, c *call) error {
	s.ask(events.OpGet, events.Request{Key: c.args[2]})
	return nil
}

func headSub(s *session, c *call) error {
	s.ask(events.OpGet, events.Request{Key: c.args[2], Head: true})
	return nil
}

// replyFound answers null where there is no such key.
func (s *session) replyFound(c *call, reply func(events.Answer) error) error {
	a, err := s.outcome(c.first)
	switch {
	case err != nil:
		return err
	case a.Status != events.StatusFound:
		s.out.Null()
		return nil
	}
	return reply(a)
}

// maxEmbedded is the longest value that Redis keeps in one piece with its key.
const maxEmbedded = 44

func replyEncoding(s *session, c *call) error {
	return s.replyFound(c, func(a events.Answer) error {
		switch _, err := integer(a.Value); {
		case err == nil:
			s.out.Text("int")
		case len(a.Value) <= maxEmbedded:
			s.out.Text("embstr")
		default:
			s.out.Text("raw")
		}
		return nil
	})
}

func replyIdleTime(s *session, c *call) error {
	return s.replyFound(c, func(a events.Answer) error {
		s.out.Int(max(0, int64(s.now().Sub(a.Version.Time()).Seconds())))
		return nil
	})
}

func replyFreq(s *session, c *call) error {
	return s.replyFound(c, func(events.Answer) error {
		return replyError("ERR An LFU maxmemory policy is not selected, access frequency not tracked. " +
			"Please note that when switching between policies at runtime LRU and LFU data will take some time to adjust.")
	})
}

func replyRefCount(s *session, c *call) error {
	return s.replyFound(c, func(events.Answer) error {
		s.out.Int(1)
		return nil
	})
}

// entrySize is about what a node keeps of a key beside its bytes and those of the value.
const entrySize = 48

func replyUsage(s *session, c *call) error {
	if more := c.args[3:]; len(more) > 0 {
		if len(more) != 2 || !resp.Is(more[0], "SAMPLES") {
			return errSyntax
		}
		if n, err := integer(more[1]); err != nil || n < 0 {
			return errNotInteger
		}
	}
	return s.replyFound(c, func(a events.Answer) error {
		s.out.Int(int64(entrySize+len(c.args[2])) + a.Bytes)
		return nil
	})
}
