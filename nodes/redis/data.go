package redis

import (
	"errors"
	"fmt"
	"slices"

	"dht/events"
	"dht/nodes/redis/command"
	"dht/nodes/tcp/resp"
	"dht/nodes/txn"
)

// dataHandlers adapts data commands to the command table.
func dataHandlers(lists ...[]command.Command) (handlers []handler) {
	for _, c := range slices.Concat(lists...) {
		handlers = append(handlers, dataHandler(&c))
	}
	return handlers
}

func dataHandler(data *command.Command) handler {
	adapt := func(phase func(*command.Env, *command.Call) error) func(*session, *call) error {
		if phase == nil {
			return nil
		}
		return func(s *session, c *call) error {
			c.Command = data
			return phase(&s.env, &c.Call)
		}
	}
	return handler{data: data, name: data.Name, arity: data.Arity, keys: data.Keys, write: data.Write,
		barrier: data.Barrier, begin: adapt(data.Begin), reply: adapt(data.Reply), help: data.Help, since: data.Since}
}

// sliced returns the handler for a call with more than [command.MaxArgs] arguments.
func (c *handler) sliced() *handler {
	if c.data == nil {
		return c
	}
	data := c.data.Sliced()
	if data == c.data {
		return c
	}
	h := dataHandler(data)
	h.counts = c.counts
	return &h
}

// commandHost is a session as a [command.Host].
type commandHost struct{ *session }

func (s commandHost) Bulk(b []byte) {
	if s.capturing && len(s.out.Buf)+len(b) > maxReplyBytes {
		s.captureOverflow = true
		return
	}
	if len(b) < flushThreshold || s.capturing {
		s.out.Bulk(b)
		return
	}
	s.out.BulkHead(len(b))
	if s.flush() == nil && s.mute == muteNone && s.write(b) != nil {
		s.quit = true
		s.disconnected = true
	}
	s.out.Buf = append(s.out.Buf, '\r', '\n')
}

func (s commandHost) FlushIfFull() error {
	if len(s.out.Buf) < flushThreshold {
		return nil
	}
	return s.flush()
}

func (s commandHost) Disconnected() bool { return s.disconnected }

func (s commandHost) Atomically(c *command.Call, keys [][]byte, do func() error) error {
	cmd, err := s.server.lookup(c.Args)
	if err != nil {
		return err
	}
	return s.atomically(newCall(cmd, c.Args, nil), keys, do)
}

// atomically runs do, which is all of c, in a transaction on keys, or in the current transaction if there is one.
func (s *session) atomically(c call, keys [][]byte, do func() error) error {
	if s.env.View() != nil {
		return do()
	}
	return s.delegateOr(delegable{calls: []call{c}}, func() error {
		var t txn.Txn
		t.Add(keys...)
		reply, err := s.transact(&t, do)
		s.invalidateWritten()
		if err == nil {
			s.out.Buf = append(s.out.Buf, reply...)
		}
		return err
	})
}

func (s commandHost) ReserveLarge() (release func(), ok bool) {
	slots := s.server.memory.huge
	return func() { slots.Release(1) }, s.acquire(slots, 1)
}

// transact commits t with do as its body, and returns the replies of the last attempt.
func (s *session) transact(t *txn.Txn, do func() error) (reply []byte, err error) {
	t.Tenant = s.tenant()
	t.Do = func(view *txn.View) (err error) {
		if s.delegation != nil {
			s.delegation.messageBytes = 0
		}
		s.env.Keyspace = view
		reply, err = s.capture(s.out.Empty(), do)
		s.env.Keyspace = s.batch
		s.env.Codec = command.Codec{}
		if s.delegation != nil && s.delegation.handedBack {
			return errNotDelegable
		}
		return err
	}
	err = s.server.txns.Run(s.batch, s.env.Level, t)
	if full, ok := errors.AsType[*command.FullError](err); ok { // some libraries hide the error
		s.server.warnings.fullCollection.log(s.server.Logger,
			"refused a write to a full hash, set or sorted set: remove elements, or delete the key",
			"key", string(full.Key))
	}
	return reply, err
}

// tenant returns the name of the session's user if that is limited to some keys, and otherwise "".
func (s *session) tenant() string {
	switch {
	case s.delegation != nil:
		return s.delegation.Tenant
	case s.user.Owns(nil):
		return ""
	}
	return s.user.Name
}

// execute runs one command outside the pipeline, for EXEC or a script.
func (s *session) execute(c *call) error {
	s.env.Keyspace.Reset()
	if view := s.env.View(); view != nil {
		view.BeginCommand()
	}
	if s.onRead != nil && c.isRead() {
		for _, key := range c.keys() {
			s.onRead(key)
		}
	}
	if c.cmd.begin != nil {
		if err := c.cmd.begin(s, c); err != nil {
			return err
		}
	}
	c.First = 0
	c.N = s.env.Keyspace.Len()
	s.env.Keyspace.Wait()
	return c.cmd.reply(s, c)
}

var errRepliesTooLarge = fmt.Errorf("%w: the replies of a transaction or a script are at most %d bytes long",
	events.ErrTooLarge, maxReplyBytes)

// capture calls do with out as the reply writer, and returns the replies instead of sending them.
func (s *session) capture(out resp.Writer, do func() error) (reply []byte, err error) {
	replies := s.out
	held := s.capturing
	tooLong := s.captureOverflow
	s.out = out
	s.capturing = true
	s.captureOverflow = false
	if err = do(); err == nil && s.captureOverflow {
		err = errRepliesTooLarge
	}
	reply = s.out.Buf
	s.out = replies
	s.capturing = held
	s.captureOverflow = tooLong
	return reply, err
}

// splitError adds advice to an error about keys that cannot be updated atomically.
func (s *Server) splitError(err command.Error) error {
	switch m := s.node.Map(); {
	case s.txns.HasIntents():
		return err + command.Error(fmt.Sprintf("; with different owners at most %d keys change together",
			txn.MaxAcrossOwners))
	case m.Copies() != 1:
		return err
	case m.HashTags():
		return err + "; give the keys the same {tag}"
	}
	return err + "; set hash_tags = true in the cluster file, and give the keys the same {tag}"
}
