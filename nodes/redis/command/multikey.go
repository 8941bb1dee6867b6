package command

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"strings"

	"dht/events"
)

// This file has the commands whose result depends on several keys, such as MSETNX, COPY and RENAMENX. Their keys cannot
// always be in one transaction, so each command also works without one; see [atomicIfPossible]. The second half of the
// file executes commands with very many keys a slice at a time.

// atomicIfPossible wraps a command whose result depends on several keys. It runs the command in a transaction if
// the keys can change together and the values fit. Otherwise each key changes atomically by itself, and other clients
// may see intermediate states.
func atomicIfPossible(reply func(*Env, *Call) error) func(*Env, *Call) error {
	return func(env *Env, c *Call) error {
		keys := c.Command.Keys.List(c.Args)
		// Start no transaction if one is running already, or if the keys cannot commit together.
		if env.View() != nil || !env.Txns.CanCommit(keys) {
			return reply(env, c)
		}

		err := env.Executor.Atomically(c, keys, func() error { return reply(env, c) })
		if errors.Is(err, events.ErrTooLarge) {
			return reply(env, c)
		}
		return err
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

// MaxArgs is how many arguments a command may have before it must be [Command.Sliced].
const MaxArgs = 1024

// Sliced returns a variant that handles MaxArgs arguments at a time, so that it needs little more memory than its
// arguments, and does not crowd out other clients at a node. It returns c if there is no such variant.
func (c *Command) Sliced() *Command {
	switch {
	case c.Begin == nil: // it submits its own requests, and limits them itself
	case c.Name == "MGET":
		return &Command{Name: c.Name, Barrier: true, Reply: replySlicedValues}
	case c.Keys == AllKeys, c.Keys == PairKeys:
		return &Command{Name: c.Name, Barrier: true,
			Reply: func(env *Env, whole *Call) error { return env.replySliced(c, whole) }}
	}
	return c
}

// replySliced executes DEL, EXISTS, MSET or the like slice by slice. It checks all arguments of a write first, so that
// an invalid one changes nothing.
func (env *Env) replySliced(cmd *Command, whole *Call) error {
	if cmd.Write {
		if err := cmd.CheckEntries(whole.Args); err != nil {
			return err
		}
	}

	// The reply is the number of keys that were found or deleted. MSET replies OK instead.
	counted := events.StatusFound
	if cmd.Write {
		counted = events.StatusDeleted
	}

	count := int64(0)
	err := env.eachSlice(cmd, whole, func(part *Call) error {
		answers, err := env.outcomes(part)
		for _, a := range answers {
			if a.Status == counted {
				count++
			}
		}
		return err
	})

	switch {
	case err != nil:
		return err
	case cmd.Name == "MSET":
		env.Out.Simple("OK")
	default:
		env.Out.Int(count)
	}
	return nil
}

// replySlicedValues is MGET for very many keys. It first checks all keys without their values, because once the array
// has begun, an error can only be reported as an element.
func replySlicedValues(env *Env, whole *Call) error {
	heads := &Command{Name: whole.Command.Name, Begin: beginHead, Keys: AllKeys}
	err := env.eachSlice(heads, whole, func(part *Call) error {
		_, err := env.outcomes(part)
		return err
	})
	if err != nil {
		return err
	}

	env.Out.Array(len(whole.Args) - 1)
	values := &Command{Name: whole.Command.Name, Begin: beginGet, Keys: AllKeys}
	return env.eachSlice(values, whole, func(part *Call) error {
		for i := range part.N {
			env.writeElement(part.First + i)
		}
		return nil
	})
}

// writeElement writes the value or the error of request i as an array element, and releases the value.
func (env *Env) writeElement(i int) {
	a, err := env.Outcome(i)
	if err != nil {
		env.Out.Error(ErrorText(err))
	} else {
		env.writeValue(a)
	}
	env.Keyspace.ReleaseValues(i, i+1)
	_ = env.Executor.FlushIfFull()
}

// eachSlice submits cmd for MaxArgs arguments at a time, and calls done when each slice has completed.
func (env *Env) eachSlice(cmd *Command, whole *Call, done func(*Call) error) error {
	defer env.Keyspace.Reset()
	for from := 1; from < len(whole.Args) && !env.Executor.Disconnected(); from += MaxArgs {
		env.Keyspace.Reset()
		part := Call{Command: cmd, Args: append([][]byte{whole.Args[0]},
			whole.Args[from:min(from+MaxArgs, len(whole.Args))]...)}
		if err := cmd.Begin(env, &part); err != nil {
			return err
		}
		part.N = env.Keyspace.Len()
		env.Keyspace.Wait()
		if err := done(&part); err != nil {
			return err
		}
	}
	return nil
}
