package keycmd

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"dht/client"
	"dht/client/cli/internal/term"
	"dht/client/internal/past"
	"dht/client/internal/transient"
	"dht/events"
	"dht/events/util/backoff"
	"dht/events/util/sleep"
)

// A load with --into stores a small edit in one commit, so that no program gets the new password with the old host.

// maxEditBytes limits the changed items of an edit, so that its commit fits in a message.
const maxEditBytes = events.MaxValue / 2

// errNoCommit means that nothing was changed, and that the edit must be stored key by key.
var errNoCommit = errors.New("the edit cannot be one commit")

// fitsOneCommit reports whether an edit has several changes, and not too many. An item with an expiry time needs the
// cluster's clock, and is left to [client.Client.LoadItems].
func fitsOneCommit(puts []client.Item, deletes []events.KeyInfo) bool {
	keys := map[string]bool{}
	for _, item := range puts {
		if item.Expires != 0 || keys[string(item.Key)] {
			return false
		}
		keys[string(item.Key)] = true
	}

	changes := len(puts) + len(deletes)
	return changes > 1 && changes <= events.MaxEntries
}

// commitEdit stores puts, and deletes those of deletes that still have their listed versions.
func (l *loader) commitEdit(ctx context.Context, c *client.Client, puts []client.Item, deletes []events.KeyInfo) error {
	const maxFailures = 5

	// Let a commit in flight finish after an interrupt, so that the report is exact.
	writeCtx, cancel := past.WithGrace(ctx)
	defer cancel()

	deletes = slices.Clone(deletes)
	var uncertain error // of an attempt that may have been applied
	for failures := 0; ctx.Err() == nil; {
		err := c.Commit(writeCtx, editEntries(puts, deletes)...)
		changed, isConflict := errors.AsType[*client.ConditionError](err)
		if errors.Is(err, events.ErrUnknown) {
			uncertain = err
		}

		switch {
		case err == nil:
			for _, k := range deletes {
				l.update.Pruned = append(l.update.Pruned, term.Legible(k.Key))
			}
			return nil
		case isConflict:
			deletes = slices.DeleteFunc(deletes, func(k events.KeyInfo) bool { return bytes.Equal(k.Key, changed.Key) })
			l.noteNotPruned(writeCtx, c, changed.Key, uncertain != nil)
		case !transient.Is(err):
			return errNoCommit
		case failures == maxFailures:
			return cmp.Or(uncertain, err)
		default:
			_ = sleep.For(ctx, backoff.Delay(100*time.Millisecond, 2*time.Second, failures))
			failures++
		}
	}
	return errors.Join(context.Cause(ctx), uncertain)
}

func editEntries(puts []client.Item, deletes []events.KeyInfo) (entries []client.Entry) {
	for _, item := range puts {
		entries = append(entries, client.PutEntry(item.Key, item.Value))
	}
	for _, k := range deletes {
		entries = append(entries, client.DeleteEntry(k.Key, client.IfVersion(k.Version)))
	}
	return entries
}

// noteNotPruned records a key that has changed since it was listed. mayBeOwn is set if an earlier attempt of the commit
// may have deleted it.
func (l *loader) noteNotPruned(ctx context.Context, c *client.Client, key []byte, mayBeOwn bool) {
	switch _, err := c.Get(ctx, key); {
	case !errors.Is(err, events.ErrNotFound):
		l.update.Others.add(key)
	case mayBeOwn:
		l.update.Pruned = append(l.update.Pruned, term.Legible(key))
	}
}
