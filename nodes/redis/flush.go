package redis

import (
	"bytes"
	"slices"

	"dht/events"
	"dht/nodes/database"
	"dht/nodes/redis/command"
	"dht/nodes/tcp/resp"
	"dht/nodes/txn"
)

// FLUSHDB and FLUSHALL list their keys and delete them, a page at a time. In a MULTI block that uses keys, they must
// instead be part of its transaction. Their keys are then listed beforehand, and deleted as by a DEL.

// flush is one FLUSHDB or FLUSHALL.
type flush struct {
	*call
	session *session
	prefix  []byte
}

// validFlushOptions reports whether args are empty, SYNC or ASYNC.
func validFlushOptions(args [][]byte) bool {
	if len(args) != 1 {
		return len(args) == 0
	}
	return resp.Is(args[0], "SYNC") || resp.Is(args[0], "ASYNC")
}

// newFlush returns an error if c is invalid, or if this node does not allow it.
func newFlush(s *session, c *call) (flush, error) {
	if !validFlushOptions(c.Args[1:]) {
		return flush{}, command.ErrSyntax
	}

	// Without a prefix the command deletes every key, which needs AllowFlush.
	prefix := flushedPrefix(c.cmd, c.db)
	if len(prefix) == 0 && !s.server.AllowFlush {
		of := "of the cluster"
		if s.ownView {
			of = "of this node"
		}
		return flush{}, flushError{command.Error("REFUSED " + c.cmd.name + " would delete every key " + of +
			": start this node with --allow-flush if that is what you want")}
	}
	return flush{call: c, session: s, prefix: prefix}, nil
}

// flushedPrefix returns the prefix of the keys that cmd, which is FLUSHDB or FLUSHALL, deletes in db.
func flushedPrefix(cmd *handler, db database.DB) []byte {
	if cmd.name == "FLUSHDB" {
		return db.Prefix()
	}
	return []byte(db.Space)
}

// spares reports whether the command leaves key alone.
func (f flush) spares(key []byte) bool {
	// The configuration of an application, for example, is in no database.
	_, inDatabase := f.db.Space.Locate(key)
	inOtherDatabase := f.cmd.name == "FLUSHDB" && len(f.prefix) == 0 && !database.Of(key).IsAll()
	if !bytes.HasPrefix(key, f.prefix) || !inDatabase || inOtherDatabase {
		return true
	}

	// The ordinal is 0 if this node is not an owner.
	node := f.session.server.node
	m := node.Map()
	return f.session.ownView && m.Ordinal(m.Index(node.Name), key) == 0
}

// eachPage calls do with the keys to delete, a page at a time.
func (f flush) eachPage(do func(keys [][]byte) error) error {
	listing := events.Request{Prefix: f.prefix}
	if len(f.prefix) == 0 {
		listing = events.Request{Scan: 1}
	}
	return eachPage(f.session, listPage, listing, func(p page) error { return do(without(p.keys, f.spares)) })
}

// nameWrites makes history show the session's writes as one operation, which is named after the command, until restore
// is called.
func (f flush) nameWrites() (restore func()) {
	s := f.session
	own := s.batch.Author
	s.batch.Author = events.NewCommand(f.cmd.name, s.server.node.Clock.Now()).As(own.Login())
	return func() { s.batch.Author = own }
}

// replyFlush deletes the keys of a database or a [database.Space], or all keys if the server allows it. After DHT VIEW
// node, it deletes only the keys that this node owns.
func replyFlush(s *session, c *call) error {
	f, err := newFlush(s, c)
	if err != nil {
		return err
	}

	defer f.nameWrites()()
	err = f.eachPage(func(keys [][]byte) error {
		defer s.batch.Reset()
		return deleteKeys(&s.env, keys)
	})
	if err == nil {
		s.out.Simple("OK")
	}
	return err
}

func deleteKeys(env *command.Env, keys [][]byte) error {
	for _, key := range keys {
		env.Submit(events.OpDelete, events.Request{Key: key})
	}

	env.Keyspace.Wait()
	for i := range env.Keyspace.Len() {
		if _, err := env.Outcome(i); err != nil {
			return err
		}
	}
	return nil
}

func (c call) isFlush() bool { return c.cmd.name == "FLUSHDB" || c.cmd.name == "FLUSHALL" }

// executeBlock is like [executor.executeInTurn], and makes each flush a part of the transaction. In a block without
// other keys a flush runs by itself instead, and so has no limit.
func (s *session) executeBlock(calls []call, watched []txn.Watch) error {
	if !slices.ContainsFunc(calls, call.isFlush) || len(delegable{calls: calls, watches: watched}.keys()) == 0 {
		return s.executeInTurn(calls, watched)
	}

	calls = slices.Clone(calls) // the block may be tried again, and must then list its keys again
	for i := range calls {
		if !calls[i].isFlush() {
			continue
		}
		f, err := newFlush(s, &calls[i])
		if err != nil {
			calls[i].err = err
			continue
		}

		defer f.nameWrites()()
		if calls[i], err = f.asDelete(calls[:i]); err != nil {
			return err
		}
	}
	return s.executeInTurn(calls, watched)
}

// asDelete returns a call with the same effect and reply, which names its keys: those that exist, and those that the
// earlier calls of the block may create.
func (f flush) asDelete(earlier []call) (call, error) {
	var set txn.KeySet
	set.Add(slices.DeleteFunc(delegable{calls: earlier}.writtenKeys(), f.spares)...)
	err := f.eachPage(func(keys [][]byte) error {
		set.Add(keys...)
		if len(set.Keys) > txn.MaxKeys {
			return txn.ErrTooManyKeys
		}
		return nil
	})

	cmd := &handler{name: f.cmd.name, counts: f.cmd.counts, keys: command.AllKeys, keyspace: true, write: true}
	cmd.run = func(x *executor, c *call) error {
		err := deleteKeys(&x.env, c.keys())
		if err == nil {
			x.out.Simple("OK")
		}
		return err
	}
	return newCall(cmd, slices.Concat(f.Args[:1], set.Keys), nil), err
}
