package command

import (
	"cmp"
	"errors"
	"math"
	"strconv"

	"dht/events"
)

func beginSetNX(env *Env, c *Call) error {
	env.Submit(events.OpUpdate, events.Request{Key: c.Args[1], Value: c.Args[2], Update: events.UpdateSet,
		If: events.IfAbsent})
	return nil
}

// replyDone is 1 when an update was done, else 0.
func replyDone(env *Env, c *Call) error {
	a, err := env.Outcome(c.First)
	switch {
	case err != nil:
		return err
	case a.Status == events.StatusStored, a.Status == events.StatusDeleted:
		env.Out.Int(1)
	default:
		env.Out.Int(0)
	}
	return nil
}

func replyOld(env *Env, c *Call) error {
	a, err := env.Outcome(c.First)
	if err == nil {
		env.old(a)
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
		return get(env, c)
	}
	o, err := env.parseGetEx(c.Args)
	switch {
	case errors.Is(err, ErrSyntax):
		return err
	case err != nil: // a time that is none matters only where there is a value
		c.Flags = flagWrong
		return get(env, c)
	}
	c.Flags = flagUpdate
	env.Submit(events.OpUpdate, o.expires.of(events.Request{Key: c.Args[1], Update: events.UpdateTouch, Old: true}))
	return nil
}

func replyGetEx(env *Env, c *Call) error {
	switch c.Flags {
	case flagUpdate:
		return replyOld(env, c)
	case flagWrong:
		if a, err := env.Outcome(c.First); err != nil || a.Status == events.StatusFound {
			_, wrong := env.parseGetEx(c.Args)
			return cmp.Or(err, wrong)
		}
	}
	return replyValue(env, c)
}

func beginAppend(env *Env, c *Call) error {
	env.Submit(events.OpUpdate, events.Request{Key: c.Args[1], Value: c.Args[2], Update: events.UpdateAppend})
	return nil
}

func replyAppend(env *Env, c *Call) error {
	a, err := env.Outcome(c.First)
	if err == nil {
		env.Out.Int(a.Bytes)
	}
	return err
}

func beginIncr(env *Env, c *Call) error {
	by := int64(1)
	if len(c.Args) == 3 {
		var err error
		if by, err = ParseInt(c.Args[2]); err != nil {
			return err
		}
	}
	if c.Command.Name[0] == 'D' {
		if by == math.MinInt64 {
			return Error("ERR decrement would overflow")
		}
		by = -by
	}
	env.Submit(events.OpUpdate, events.Request{Key: c.Args[1], Value: strconv.AppendInt(nil, by, 10),
		Update: events.UpdateAdd})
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

func beginRename(env *Env, c *Call) error {
	if env.View() == nil && env.Txns.HasIntents() && !env.Txns.SameOwners(c.Args[1:]) {
		c.Flags = flagTxn
		return nil
	}
	env.OrderRename(c.Args[1], c.Args[2])
	env.Submit(events.OpUpdate, events.Request{Key: c.Args[1], Other: c.Args[2], Update: events.UpdateRename})
	return nil
}

// OrderRename waits for earlier requests about both keys. Ordering one may forget the other, which is ordered again
// on submission: nothing conflicts with it by then.
func (env *Env) OrderRename(from, to []byte) {
	env.Keyspace.Order(from, true)
	env.Keyspace.Order(to, true)
}

func replyRename(env *Env, c *Call) error {
	if c.Flags == flagTxn {
		return env.Host.Atomically(c.Args[1:], func() error {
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
