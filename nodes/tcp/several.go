package tcp

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"strings"

	"dht/events"
)

// Commands that write one key as long as something is so of another one. By themselves each key is one atomic step,
// and others may see what is between two of them.

// inOneStep makes such a command atomic where its keys can change together, and its values fit one step.
func inOneStep(reply func(*session, *call) error) func(*session, *call) error {
	return func(s *session, c *call) error {
		keys := c.keys()
		if s.step != nil || !s.server.changeTogether(keys) {
			return reply(s, c)
		}
		err := s.replyAtomically(keys, func() error { return reply(s, c) })
		if errors.Is(err, events.ErrTooLarge) {
			return reply(s, c)
		}
		return err
	}
}

// replyMSetNX writes all keys, or none where one is there. It writes them in the same order as everybody, so that of
// two who want the same keys one gets all; what was written in vain is taken back.
func replyMSetNX(s *session, c *call) error {
	if len(c.args)%2 == 0 {
		return wrongNumber(c.cmd.name)
	}
	if err := checkEntries(c.args[1:], 2); err != nil {
		return err
	}
	if s.step != nil && slices.ContainsFunc(c.keys(), s.step.exists) { // a write that is taken back leaves a tombstone
		s.out.Int(0)
		return nil
	}
	entries := slices.Collect(slices.Chunk(c.args[1:], 2))
	slices.SortStableFunc(entries, func(a, b [][]byte) int { return bytes.Compare(a[0], b[0]) })
	defer s.reset()
	var written []events.Answer
	for i, entry := range entries {
		if i+1 < len(entries) && bytes.Equal(entry[0], entries[i+1][0]) { // the last of several counts
			written = append(written, events.Answer{})
			continue
		}
		a, err := s.one(events.OpUpdate, events.Request{Key: entry[0], Value: entry[1], Update: events.UpdateSet,
			If: events.IfAbsent})
		if err == nil && a.Status == events.StatusStored {
			written = append(written, a)
			continue
		}
		for i, a := range written {
			if !a.Version.IsZero() {
				_, errBack := s.takeBack(entries[i][0], &a)
				if err == nil {
					err = errBack
				}
			}
		}
		if err == nil {
			s.out.Int(0)
		}
		return err
	}
	s.out.Int(1)
	return nil
}

// takeBack deletes a key unless somebody else has written it since.
func (s *session) takeBack(key []byte, written *events.Answer) (done bool, err error) {
	a, err := s.one(events.OpUpdate, events.Request{Key: key, Update: events.UpdateDelete, If: events.IfVersion,
		Before: written.Version})
	return a.Status == events.StatusDeleted, err
}

func replyCopy(s *session, c *call) error {
	replace := false
	for i := 3; i < len(c.args); i++ {
		switch word := strings.ToUpper(string(c.args[i])); {
		case word == "REPLACE":
			replace = true
		case word == "DB" && i+1 < len(c.args):
			i++
			if n, err := integer(c.args[i]); err != nil || n != 0 {
				return cmp.Or[error](err, errDatabase)
			}
		default:
			return errSyntax
		}
	}
	from, to := c.args[1], c.args[2]
	if bytes.Equal(from, to) {
		return replyError("ERR source and destination objects are the same")
	}
	defer s.reset()
	source, err := s.one(events.OpGet, events.Request{Key: from})
	if err != nil {
		return err
	}
	done := source.Status == events.StatusFound
	if done {
		op, r := events.OpPut, events.Request{Key: to, Value: source.Value, Expires: source.Expires}
		if !replace {
			op, r.Update, r.If = events.OpUpdate, events.UpdateSet, events.IfAbsent
		}
		a, err := s.one(op, r)
		if err != nil {
			return err
		}
		done = a.Status == events.StatusStored
	}
	s.out.Int(map[bool]int64{true: 1}[done])
	return nil
}

// replyRenameNX writes the new key, and then deletes the old one: another value that stands there by then is renamed
// instead.
func replyRenameNX(s *session, c *call) error {
	from, to := c.args[1], c.args[2]
	for {
		s.reset()
		source, err := s.current(from)
		switch {
		case err != nil:
			return err
		case source.Status != events.StatusFound:
			return replyError("ERR no such key")
		case bytes.Equal(from, to):
			s.out.Int(0)
			return nil
		}
		a, err := s.one(events.OpUpdate, events.Request{Key: to, Value: source.Value, Expires: source.Expires,
			Update: events.UpdateSet, If: events.IfAbsent})
		if err != nil {
			return err
		}
		if a.Status != events.StatusStored {
			s.out.Int(0)
			return nil
		}
		moved, err := s.takeBack(from, &source)
		if err == nil && moved {
			s.out.Int(1)
			return nil
		}
		if _, errBack := s.takeBack(to, &a); err != nil || errBack != nil {
			return cmp.Or(err, errBack)
		}
	}
}
