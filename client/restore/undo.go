package restore

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"dht/client"
)

// UndoOptions returns the options with which a restore to r.Undo reverts the writes of p, and spares all other keys and
// those that were written again.
func (p *Plan) UndoOptions(r Result) Options {
	o := p.options
	o.Delete = false
	o.UnchangedSince = r.End
	o.RestoredTo = p.to
	o.Only = nil
	inverse := map[Action]Action{Recreate: Delete, Change: Change, Delete: Recreate}
	for _, s := range p.steps {
		if !slices.Contains(o.Only, inverse[s.Action]) {
			o.Only = append(o.Only, inverse[s.Action])
		}
	}
	slices.Sort(o.Only)
	return o
}

// ResumeOptions returns the options with which a restore to the same time completes p, and spares the keys that were
// written since it was prepared.
func (p *Plan) ResumeOptions() Options {
	o := p.options
	if o.UnchangedSince.IsZero() {
		o.UnchangedSince = p.prepared
	}
	return o
}

// guard holds what is needed to enforce [Options.UnchangedSince], [Options.RestoredTo] and [Options.Only].
type guard struct {
	only      []Action
	writes    *client.Writes   // nil without UnchangedSince
	restored  map[string]state // the values at RestoredTo; nil without it
	uncertain map[string]bool  // the keys that restored may lack
	cause     error            // of that
}

// readGuard must follow the read of the current values, so that any write that it misses causes a conflict.
func readGuard(ctx context.Context, c *client.Client, o Options) (g guard, err error) {
	g.only = o.Only
	if !o.UnchangedSince.IsZero() {
		if g.writes, err = c.WritesSince(ctx, o.UnchangedSince, o.selection()); err != nil {
			return g, fmt.Errorf("look for later writes: %w", err)
		}
	}
	if !o.RestoredTo.IsZero() {
		if err := g.readRestored(ctx, c, o); err != nil {
			return g, fmt.Errorf("%w at %s: %w", ErrRestoredTo, o.RestoredTo.Format(time.RFC3339), err)
		}
	}
	return g, nil
}

// ErrRestoredTo reports that the state at [Options.RestoredTo] is unavailable.
var ErrRestoredTo = errors.New("cannot read the values")

func (g *guard) readRestored(ctx context.Context, c *client.Client, o Options) error {
	g.restored = map[string]state{}
	g.uncertain = map[string]bool{}
	for item, err := range c.DumpAt(ctx, o.RestoredTo, o.selection()) {
		var uncertain *client.UncertainError
		switch {
		case errors.As(err, &uncertain):
			g.cause = uncertain.Cause
			for _, key := range uncertain.Keys {
				g.uncertain[string(key)] = true
			}
		case err != nil:
			return err
		default:
			g.restored[string(item.Key)] = state{expires: item.Expires, sum: sha256.Sum256(item.Value)}
		}
	}
	return nil
}

// spares reports whether a step must be skipped. It fails if that cannot be determined.
func (g *guard) spares(s Step, current state) (bool, error) {
	if len(g.only) > 0 && !slices.Contains(g.only, s.Action) {
		return true, nil
	}
	if g.writes != nil {
		if written, err := g.writes.Has(s.Key); written || err != nil {
			return written, err
		}
	}
	if g.uncertain[string(s.Key)] {
		return false, errors.Join(ErrRestoredTo, g.cause)
	}
	if g.restored == nil {
		return false, nil
	}
	restored := g.restored[string(s.Key)]
	return restored.sum != current.sum || restored.expires != current.expires, nil
}
