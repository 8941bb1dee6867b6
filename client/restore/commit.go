package restore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"dht/client"
	"dht/events"
)

// errNoCommit means that nothing was changed, and that the steps must be executed one by one.
var errNoCommit = errors.New("the undo cannot be one commit")

// commit executes all steps or none, if the plan reverts transactions and fits into one commit.
func (p *Plan) commit(ctx context.Context) error {
	size := 0
	for _, s := range p.steps {
		size += s.size
	}
	if !p.HasTransactions() || p.options.Partial || len(p.steps) < 2 {
		return errNoCommit
	}
	if p.options.Overwrite {
		if err := p.checkStillWhole(ctx); err != nil {
			return err
		}
	}
	if len(p.steps) > events.MaxEntries || size > events.MaxValue {
		return p.checkUnchanged(ctx)
	}

	saved := p.savedValues()
	values := make([][]byte, len(p.steps))
	entries := make([]client.Entry, len(p.steps))
	for i, s := range p.steps {
		values[i] = make([]byte, s.size)
		if _, err := io.ReadFull(saved, values[i]); err != nil {
			return fmt.Errorf("read the saved values: %w", err)
		}
		entries[i] = p.entry(s, values[i])
	}

	mayBeApplied := false
	err := retry(ctx, func() error {
		err := p.client.Commit(ctx, entries...)
		mayBeApplied = mayBeApplied || errors.Is(err, events.ErrUnknown)
		return err
	})

	switch {
	case err == nil:
		// History gets the writes only when their keys are released, and [Result.End] must follow that. A get waits.
		p.client.GetMany(ctx, keysOf(p.steps))
		return nil
	case mayBeApplied:
		return p.confirmCommit(ctx, values)
	case errors.Is(err, events.ErrTooLarge): // with its keys and conditions
		return p.checkUnchanged(ctx)
	}

	// Single writes could succeed on some owners, and fail on the one that has refused the commit.
	return err
}

// checkStillWhole looks for later transactions again, because the user may have looked at the preview for long.
func (p *Plan) checkStillWhole(ctx context.Context) error {
	o := p.options
	o.Progress = nil
	again, err := Prepare(ctx, p.client, p.to, o)
	if err != nil {
		return err
	}
	defer again.Close()

	if again.Split != nil {
		return again.Split
	}
	return nil
}

// checkUnchanged stands in for the conditions of a commit. It returns errNoCommit if no key of a transaction has
// changed since the preview.
func (p *Plan) checkUnchanged(ctx context.Context) error {
	if p.options.Overwrite {
		return errNoCommit
	}

	const batchSize = 256 // each value may have a megabyte
	steps := slices.DeleteFunc(slices.Clone(p.steps), func(s Step) bool { return !p.transactions.has(s.Key) })
	for batch := range slices.Chunk(steps, batchSize) {
		keys := keysOf(batch)
		for i, r := range p.client.GetMany(ctx, keys) {
			switch isAbsent := errors.Is(r.Err, events.ErrNotFound); {
			case r.Err != nil && !isAbsent:
				return fmt.Errorf("check %q: %w", keys[i], r.Err)
			case isAbsent != (batch[i].Action == Recreate), !isAbsent && r.Version != batch[i].version:
				return &client.ConditionError{Key: keys[i]}
			}
		}
	}
	return errNoCommit
}

func keysOf(steps []Step) (keys [][]byte) {
	for _, s := range steps {
		keys = append(keys, s.Key)
	}
	return keys
}

// confirmCommit finds out whether a commit whose reply was lost has been applied.
func (p *Plan) confirmCommit(ctx context.Context, values [][]byte) error {
	for i, s := range p.steps {
		if done, _ := p.isDone(ctx, s, values[i]); !done {
			return fmt.Errorf("%w: the undo has changed all of its keys or none, and %q does not show which",
				events.ErrUnknown, s.Key)
		}
	}
	return nil
}

// entry returns a step as a part of a commit, with the condition of [Plan.write].
func (p *Plan) entry(s Step, value []byte) client.Entry {
	var options []client.Option
	switch {
	case p.options.Overwrite:
	case s.Action == Recreate:
		options = append(options, client.IfAbsent())
	default:
		options = append(options, client.IfVersion(s.version))
	}

	if s.Action == Delete {
		return client.DeleteEntry(s.Key, options...)
	}
	return client.PutEntry(s.Key, value, append(options, client.ExpireAt(s.expires))...)
}
