package command

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"dht/events"
)

// This file has the commands whose result depends on several keys, such as MSETNX, COPY and RENAMENX. At every-match
// their keys cannot be in one transaction, so each command also works without one; see [inTransaction].

// inTransaction wraps a command whose result depends on several keys, so that it runs in a transaction. At every-match
// each key instead changes atomically by itself, and other clients may see intermediate states.
func inTransaction(reply func(*Env, *Call) error) func(*Env, *Call) error {
	return func(env *Env, c *Call) error {
		keys := c.Command.Keys.List(c.Args)
		if !env.Txns.CanCommit(keys) {
			return reply(env, c)
		}
		return env.Executor.Atomically(c, keys, func() error { return reply(env, c) })
	}
}

// replyMSetNX writes all keys, or none if any exists. Outside a transaction that takes several steps: it writes one key
// at a time, and undoes its earlier writes if a key exists. It writes in sorted order. Otherwise two competing clients
// could each write a key that the other needs, and both would fail.
func replyMSetNX(env *Env, c *Call) error {
	if err := c.Command.CheckEntries(c.Args); err != nil {
		return err
	}

	// Within a transaction, no other client can interfere, so check all keys before writing any. That avoids undoing a
	// write, which would leave a tombstone.
	if view := env.View(); view != nil && slices.ContainsFunc(c.Command.Keys.List(c.Args), view.Exists) {
		env.Out.Int(0)
		return nil
	}

	entries := slices.Collect(slices.Chunk(c.Args[1:], 2))
	slices.SortStableFunc(entries, func(a, b [][]byte) int { return bytes.Compare(a[0], b[0]) })

	defer env.Keyspace.Reset()
	// written is parallel to entries. A skipped duplicate has a zero version.
	var written []events.Answer
	for i, entry := range entries {
		if i+1 < len(entries) && bytes.Equal(entry[0], entries[i+1][0]) { // the last duplicate wins
			written = append(written, events.Answer{})
			continue
		}
		a, err := env.do(events.OpUpdate, events.Request{Key: entry[0], Value: entry[1], Update: events.UpdateSet,
			If: events.IfAbsent})
		if err == nil && a.Status == events.StatusStored {
			written = append(written, a)
			continue
		}

		// The key exists, or the write has failed. Delete the earlier keys, unless another client has written them
		// since.
		for i, a := range written {
			if !a.Version.IsZero() {
				_, undoErr := env.deleteIfUnchanged(entries[i][0], &a)
				if err == nil {
					err = undoErr
				}
			}
		}
		if err == nil {
			env.Out.Int(0)
		}
		return err
	}
	env.Out.Int(1)
	return nil
}

// deleteIfUnchanged deletes key if it still has the version in written.
func (env *Env) deleteIfUnchanged(key []byte, written *events.Answer) (done bool, err error) {
	a, err := env.do(events.OpUpdate, events.Request{Key: key, Update: events.UpdateDelete, If: events.IfVersion,
		Before: written.Version})
	return a.Status == events.StatusDeleted, err
}

// replyCopy implements COPY. The copy keeps the expiry time of the source.
func replyCopy(env *Env, c *Call) error {
	replace := false
	for i := 3; i < len(c.Args); i++ {
		switch word := strings.ToUpper(string(c.Args[i])); {
		case word == "REPLACE":
			replace = true
		case word == "DB" && i+1 < len(c.Args):
			i++
			if _, err := ParseDatabase(c.Args[i]); err != nil { // the destination key already has its prefix
				return err
			}
		default:
			return ErrSyntax
		}
	}

	from := c.Args[1]
	to := c.Args[2]
	if bytes.Equal(from, to) {
		return Error("ERR source and destination objects are the same")
	}

	defer env.Keyspace.Reset()
	source, err := env.do(events.OpGet, events.Request{Key: from})
	if err != nil {
		return err
	}

	done := source.Status == events.StatusFound
	if done {
		op := events.OpPut
		r := events.Request{Key: to, Value: source.Value, Expires: source.Expires}
		if !replace {
			op = events.OpUpdate
			r.Update = events.UpdateSet
			r.If = events.IfAbsent
		}
		a, err := env.do(op, r)
		if err != nil {
			return err
		}
		done = a.Status == events.StatusStored
	}

	WriteFlag(env.Out, done)
	return nil
}

// replyRenameNX writes the new key and then deletes the old one. If the old key has changed in between, it undoes the
// write and retries.
func replyRenameNX(env *Env, c *Call) error {
	from := c.Args[1]
	to := c.Args[2]
	for {
		env.Keyspace.Reset()
		source, err := env.readCurrent(from)
		switch {
		case err != nil:
			return err
		case source.Status != events.StatusFound:
			return Error("ERR no such key")
		case bytes.Equal(from, to):
			env.Out.Int(0)
			return nil
		}

		a, err := env.do(events.OpUpdate, events.Request{Key: to, Value: source.Value, Expires: source.Expires,
			Update: events.UpdateSet, If: events.IfAbsent})
		if err != nil {
			return err
		}
		if a.Status != events.StatusStored {
			env.Out.Int(0)
			return nil
		}

		moved, err := env.deleteIfUnchanged(from, &source)
		if err == nil && moved {
			env.Out.Int(1)
			return nil
		}
		// The old key has changed, or its delete has failed. Remove the new one.
		if _, undoErr := env.deleteIfUnchanged(to, &a); err != nil || undoErr != nil {
			return cmp.Or(err, undoErr)
		}
	}
}
