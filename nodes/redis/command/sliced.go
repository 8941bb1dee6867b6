package command

import (
	"fmt"
	"slices"

	"dht/events"
)

// This file executes a command with very many keys outside a transaction, a slice of the keys at a time.
//
// A read of that kind is still a snapshot, unless the client has chosen level one or the cluster is at every-match. It
// reads all keys twice. Each key that is unchanged had its value at the moment between the two reads.

// MaxArgs is how many arguments a command may have before it must be [Command.Sliced].
const MaxArgs = 1024

// Sliced returns a variant that handles MaxArgs arguments at a time, so that it needs little more memory than its
// arguments, and does not crowd out other clients at a node. It returns c if there is no such variant.
func (c *Command) Sliced() *Command {
	switch {
	case c.Name == "MGET":
		return &Command{Name: c.Name, Barrier: true, Reply: replySlicedValues}
	case c.PerKey && !c.Write:
		return &Command{Name: c.Name, Barrier: true, Reply: replySlicedCount}
	case c.PerKey:
		return &Command{Name: c.Name, Barrier: true,
			Reply: func(env *Env, whole *Call) error { return env.replySlicedWrite(c, whole) }}
	}
	return c
}

// replySlicedWrite executes DEL, UNLINK or MSET. It checks all arguments first, so that an invalid one changes nothing.
func (env *Env) replySlicedWrite(cmd *Command, whole *Call) error {
	if err := cmd.CheckEntries(whole.Args); err != nil {
		return err
	}

	deleted := int64(0)
	err := env.eachSlice(cmd, whole, func(part *Call) error {
		answers, err := env.outcomes(part)
		for _, a := range answers {
			if a.Status == events.StatusDeleted {
				deleted++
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
		env.Out.Int(deleted)
	}
	return nil
}

// keyState is what two reads of a key have in common if it has not changed.
type keyState struct {
	version events.Version
	found   bool
}

func stateOf(a *events.Answer) keyState { return keyState{a.Version, a.Status == events.StatusFound} }

var errChangedDuringRead = fmt.Errorf("%w: a key changed during a read that is too large to hold its keys; "+
	"try again, or read fewer keys at a time", events.ErrBusy)

// needsSnapshot reports whether a read of several keys must not see half of a transaction.
func (env *Env) needsSnapshot() bool { return env.Level != events.LevelOne && env.Txns.HasIntents() }

// readStates reads all keys of whole without their values.
func (env *Env) readStates(whole *Call) (states []keyState, err error) {
	heads := &Command{Name: whole.Command.Name, Begin: beginHead, Keys: AllKeys}
	err = env.eachSlice(heads, whole, func(part *Call) error {
		answers, err := env.outcomes(part)
		for i := range answers {
			states = append(states, stateOf(&answers[i]))
		}
		return err
	})
	return states, err
}

// replySlicedCount is EXISTS or TOUCH.
func replySlicedCount(env *Env, whole *Call) error {
	states, err := env.readStates(whole)
	if err != nil {
		return err
	}

	if env.needsSnapshot() {
		again, err := env.readStates(whole)
		if err != nil {
			return err
		}
		if !slices.Equal(states, again) {
			return errChangedDuringRead
		}
	}

	found := slices.DeleteFunc(states, func(s keyState) bool { return !s.found })
	env.Out.Int(int64(len(found)))
	return nil
}

// replySlicedValues is MGET. The first read also finds most errors while they can still be the whole reply. Once the
// array has begun, an error can only be an element.
func replySlicedValues(env *Env, whole *Call) error {
	states, err := env.readStates(whole)
	if err != nil {
		return err
	}

	env.Out.Array(len(whole.Args) - 1)
	values := &Command{Name: whole.Command.Name, Begin: beginGet, Keys: AllKeys}
	return env.eachSlice(values, whole, func(part *Call) error {
		for i := range part.N {
			a, err := env.Outcome(i)
			if err == nil && env.needsSnapshot() && stateOf(&a) != states[i] {
				err = errChangedDuringRead
			}
			env.writeElement(i, a, err)
		}
		states = states[part.N:]
		return nil
	})
}

// writeElement writes the outcome of request i as an array element, and releases the value.
func (env *Env) writeElement(i int, a events.Answer, err error) {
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
