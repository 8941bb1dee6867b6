package command

import (
	"cmp"
	"errors"
	"math"
	"strconv"

	"dht/events"
	"dht/nodes/coordinator"
)

// This file has the commands that submit their requests in a begin function, and turn the outcomes into a reply in a
// reply function; see [Command]. table.go pairs the two.
//
// c.First is the number of the call's first request, and c.N is how many it has submitted. A put overwrites a key,
// whereas an update depends on the key's current value. In an update, If is a condition, Keep preserves the TTL, and
// Old requests the previous value.

// beginGet requests the value of each key of the call.
func beginGet(env *Env, c *Call) error { return env.getKeys(c, false) }

// beginHead requests the metadata of each key of the call, without its value.
func beginHead(env *Env, c *Call) error { return env.getKeys(c, true) }

// getKeys submits a get for each key of the call. head omits the values.
func (env *Env) getKeys(c *Call, head bool) error {
	return c.Command.Keys.Each(c.Args, func(key []byte) error {
		env.Submit(events.OpGet, events.Request{Key: key, Head: head})
		return nil
	})
}

func replyValue(env *Env, c *Call) error {
	a, err := env.Outcome(c.First)
	if err != nil {
		return err
	}
	env.writeValue(a)
	return nil
}

// writeValue writes the value that a get found, or null.
func (env *Env) writeValue(a events.Answer) {
	if a.Status == events.StatusFound {
		env.Executor.Bulk(a.Value)
	} else {
		env.Out.Null()
	}
}

// replyValues writes an array of values. Values that the batch omitted to save memory are fetched one at a time. If
// such a fetch fails, the error becomes that element of the array.
func replyValues(env *Env, c *Call) error {
	answers := make([]events.Answer, c.N)
	for i := range answers {
		if env.Keyspace.ValueOmitted(c.First + i) {
			continue
		}
		var err error
		answers[i], err = env.Outcome(c.First + i)
		if err != nil {
			return err
		}
	}

	env.Out.Array(len(answers))
	for i, a := range answers {
		if env.Keyspace.ValueOmitted(c.First + i) {
			a, err := env.Outcome(c.First + i)
			env.writeElement(c.First+i, a, err)
			continue
		}
		env.writeValue(a)
		if env.Executor.FlushIfFull() != nil {
			return nil // the client is gone
		}
	}
	return nil
}

// replyCount writes the number of answers that have the given status.
func (env *Env) replyCount(c *Call, status events.Status) error {
	answers, err := env.outcomes(c)
	if err != nil {
		return err
	}

	n := int64(0)
	for _, a := range answers {
		if a.Status == status {
			n++
		}
	}
	env.Out.Int(n)
	return nil
}

func replyExists(env *Env, c *Call) error { return env.replyCount(c, events.StatusFound) }

func replyDeleted(env *Env, c *Call) error { return env.replyCount(c, events.StatusDeleted) }

func replyLength(env *Env, c *Call) error {
	a, err := env.Outcome(c.First)
	if err == nil {
		env.Out.Int(a.Bytes)
	}
	return err
}

func replyType(env *Env, c *Call) error {
	a, err := env.Outcome(c.First)
	switch {
	case err != nil:
		return err
	case a.Status == events.StatusFound:
		env.Out.Simple(string(env.kindOf(a.Value)))
	default:
		env.Out.Simple("none")
	}
	return nil
}

func beginRange(env *Env, c *Call) error {
	_, errFrom := ParseInt(c.Args[2])
	_, errTo := ParseInt(c.Args[3])
	if err := errors.Join(errFrom, errTo); err != nil {
		return ErrNotInteger
	}
	return beginGet(env, c)
}

func replyRange(env *Env, c *Call) error {
	a, err := env.Outcome(c.First)
	if err != nil {
		return err
	}

	// beginRange has checked both numbers.
	from, _ := ParseInt(c.Args[2])
	to, _ := ParseInt(c.Args[3])
	env.Executor.Bulk(substring(a.Value, from, to))
	return nil
}

// substring returns value[from:to+1], clamped to its bounds. Negative offsets count from the end.
func substring(value []byte, from, to int64) []byte {
	size := int64(len(value))
	// A reversed range is empty, even if both ends would be clamped to the first byte below.
	if from < 0 && to < 0 && from > to {
		return nil
	}

	if from < 0 {
		from = max(0, from+size)
	}
	if to < 0 {
		to = max(0, to+size)
	}
	to = min(to, size-1)

	if from > to {
		return nil
	}
	return value[from : to+1]
}

func beginSet(env *Env, c *Call) error {
	r := events.Request{Key: c.Args[1], Value: c.Args[2]}
	if len(c.Args) == 3 {
		env.Submit(events.OpPut, r)
		return nil
	}

	o, err := env.parseSet(c.Args)
	if err != nil {
		return err
	}
	r = o.expires.apply(r)
	if !o.keepTTL && !o.returnOld && o.condition == "" {
		env.Submit(events.OpPut, r)
		return nil
	}

	// The remaining options depend on the current value, so they need an update.
	r.Update = events.UpdateSet
	r.If = o.condition
	r.Keep = o.keepTTL
	r.Old = o.returnOld
	c.Flags = flagUpdate
	if o.returnOld {
		c.Flags = flagOld
	}
	env.Submit(events.OpUpdate, r)
	return nil
}

// Values of [Call.Flags].
const (
	flagUpdate        = 1 + iota // the command was submitted as an update
	flagOld                      // SET was submitted as an update that returns the old value
	flagInvalidExpiry            // GETEX has an invalid expiry time
	flagTxn                      // RENAME across owners is a transaction
)

func replySet(env *Env, c *Call) error {
	a, err := env.Outcome(c.First)
	switch {
	case err != nil:
		return err
	case c.Flags == flagOld:
		env.writeOld(a)
	case a.Status == events.StatusStored:
		env.Out.Simple("OK")
	default:
		env.Out.Null()
	}
	return nil
}

// writeOld writes the value from before an update, or null.
func (env *Env) writeOld(a events.Answer) {
	// Before is the version that the key had before the update. It is zero if the key was absent.
	if a.Before.IsZero() {
		env.Out.Null()
	} else {
		env.Executor.Bulk(a.Value)
	}
}

// beginSetEx submits SETEX, whose TTL is in seconds, or PSETEX, whose TTL is in milliseconds.
func beginSetEx(env *Env, c *Call) error {
	expires, err := env.parseExpiry(c.Args[2], timeFormat{seconds: c.Command.Name == "SETEX"}, c.Command.Name)
	if err != nil {
		return err
	}
	env.Submit(events.OpPut, expires.apply(events.Request{Key: c.Args[1], Value: c.Args[3]}))
	return nil
}

func beginMSet(env *Env, c *Call) error {
	if err := c.Command.CheckEntries(c.Args); err != nil {
		return err
	}

	for i := 1; i < len(c.Args); i += 2 {
		env.Submit(events.OpPut, events.Request{Key: c.Args[i], Value: c.Args[i+1]})
	}
	return nil
}

func replyStored(env *Env, c *Call) error {
	for i := range c.N {
		if _, err := env.Outcome(c.First + i); err != nil {
			return err
		}
	}
	env.Out.Simple("OK")
	return nil
}

// CheckEntries validates a call whose arguments are all keys, or pairs of a key and a value, so that it can fail before
// any key is changed. args begin with the name.
func (c *Command) CheckEntries(args [][]byte) error {
	_, _, step := c.Keys.Span()
	if len(args[1:])%step != 0 {
		return WrongArity(c.Name)
	}

	for i := 1; i < len(args); i += step {
		r := events.Request{Key: args[i]}
		if c.Keys == PairKeys {
			r.Value = args[i+1]
		}
		if err := coordinator.ValidateRequest(&r); err != nil {
			return err
		}
	}
	return nil
}

func beginDelete(env *Env, c *Call) error {
	if err := c.Command.CheckEntries(c.Args); err != nil {
		return err
	}
	for _, key := range c.Args[1:] {
		env.Submit(events.OpDelete, events.Request{Key: key})
	}
	return nil
}

func beginSetNX(env *Env, c *Call) error {
	env.Submit(events.OpUpdate, events.Request{
		Key:    c.Args[1],
		Value:  c.Args[2],
		Update: events.UpdateSet,
		If:     events.IfAbsent,
	})
	return nil
}

// replyApplied writes 1 if an update was applied, and otherwise 0.
func replyApplied(env *Env, c *Call) error {
	a, err := env.Outcome(c.First)
	if err == nil {
		WriteFlag(env.Out, a.Status == events.StatusStored || a.Status == events.StatusDeleted)
	}
	return err
}

func replyOld(env *Env, c *Call) error {
	a, err := env.Outcome(c.First)
	if err == nil {
		env.writeOld(a)
	}
	return err
}

func beginGetSet(env *Env, c *Call) error {
	env.Submit(events.OpUpdate, events.Request{Key: c.Args[1], Value: c.Args[2], Update: events.UpdateSet, Old: true})
	return nil
}

func beginGetDel(env *Env, c *Call) error {
	env.Submit(events.OpUpdate, events.Request{Key: c.Args[1], Update: events.UpdateDelete, Old: true})
	return nil
}

func beginGetEx(env *Env, c *Call) error {
	if len(c.Args) == 2 {
		return beginGet(env, c)
	}

	o, err := env.parseGetEx(c.Args)
	switch {
	case errors.Is(err, ErrSyntax):
		return err
	case err != nil: // an invalid expiry time is an error only if the key exists
		c.Flags = flagInvalidExpiry
		return beginGet(env, c)
	}

	c.Flags = flagUpdate
	env.Submit(events.OpUpdate, o.expires.apply(events.Request{Key: c.Args[1], Update: events.UpdateTouch, Old: true}))
	return nil
}

func replyGetEx(env *Env, c *Call) error {
	switch c.Flags {
	case flagUpdate:
		return replyOld(env, c)
	case flagInvalidExpiry:
		// Return the error of the get, or the error in the expiry time if the key exists. A missing key gets null
		// below.
		if a, err := env.Outcome(c.First); err != nil || a.Status == events.StatusFound {
			_, parseErr := env.parseGetEx(c.Args)
			return cmp.Or(err, parseErr)
		}
	}
	return replyValue(env, c)
}

func beginAppend(env *Env, c *Call) error {
	env.Submit(events.OpUpdate, events.Request{Key: c.Args[1], Value: c.Args[2], Update: events.UpdateAppend})
	return nil
}

func beginIncr(env *Env, c *Call) error {
	by := int64(1)
	if len(c.Args) == 3 {
		var err error
		if by, err = ParseInt(c.Args[2]); err != nil {
			return err
		}
	}

	if c.Command.Name[0] == 'D' { // DECR or DECRBY
		if by == math.MinInt64 {
			return Error("ERR decrement would overflow")
		}
		by = -by
	}

	env.Submit(events.OpUpdate, events.Request{
		Key:    c.Args[1],
		Value:  strconv.AppendInt(nil, by, 10),
		Update: events.UpdateAdd,
	})
	return nil
}

func replySum(env *Env, c *Call) error {
	a, err := env.Outcome(c.First)
	if err != nil {
		return err
	}

	sum, err := strconv.ParseInt(string(a.Value), 10, 64)
	if err == nil {
		env.Out.Int(sum)
	}
	return err
}

// beginRename submits a rename as one request. If the keys have different owners and a two-phase commit is available,
// it submits nothing, and replyRename runs a transaction instead. Inside a transaction, where [Env.View] is not nil, it
// always submits the request.
func beginRename(env *Env, c *Call) error {
	if env.View() == nil && env.Txns.HasIntents() && !env.Txns.SameOwners(c.Args[1:]) {
		c.Flags = flagTxn
		return nil
	}

	env.OrderRename(c.Args[1], c.Args[2])
	env.Submit(events.OpUpdate, events.Request{Key: c.Args[1], Other: c.Args[2], Update: events.UpdateRename})
	return nil
}

// OrderRename waits for the earlier requests that use either key, so that the rename cannot overtake them.
//
// The keyspace remembers each key as about to be written, but may forget source while it waits for target. That is
// safe: no earlier request for source is pending by then, and submitting the rename makes it remember source again.
func (env *Env) OrderRename(source, target []byte) {
	const write = true
	env.Keyspace.Order(source, write)
	env.Keyspace.Order(target, write)
}

func replyRename(env *Env, c *Call) error {
	if c.Flags == flagTxn {
		return env.Executor.Atomically(c, c.Args[1:], func() error {
			// Inside the transaction, beginRename submits the request and does not set flagTxn, so the recursion ends.
			inner := Call{Command: c.Command, Args: c.Args}
			if err := beginRename(env, &inner); err != nil {
				return err
			}
			return replyRename(env, &inner)
		})
	}

	a, err := env.Outcome(c.First)
	switch {
	case err != nil:
		return err
	case a.Status == events.StatusAbsent:
		return Error("ERR no such key")
	}
	env.Out.Simple("OK")
	return nil
}
