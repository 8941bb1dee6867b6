package keycmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/events"
)

// A load with --into updates a prefix, as when an edited configuration is loaded again. It lists the prefix first.
// The listing shows which items may be stored already, and which keys the input lacks; see load_prune.go.

// loadUpdate is what a load has found below the prefix of --into.
type loadUpdate struct {
	NotWritten int      `json:"not_written,omitempty"` // loaded keys that had their value already
	Pruned     []string `json:"pruned,omitempty"`
	Others     []string `json:"others,omitempty"` // the first few keys that the input lacks, and that stay
	Undo       string   `json:"undo,omitempty"`   // the command that reverts the load

	hasMoreOthers bool
}

// maxListed limits the listing of a load without --prune, so that adding a few keys to a large prefix stays quick.
const maxListed = 10_000

// listing is the keys below a prefix before a load.
type listing struct {
	prefix     []byte
	keys       []events.KeyInfo // in order
	isComplete bool
}

// list returns the keys that the load may replace. After an error, the listing is incomplete.
func (l *loader) list(ctx context.Context, c *client.Client) (listing, error) {
	before := listing{prefix: []byte(l.into)}
	for k, err := range c.List(ctx, before.prefix) {
		if err != nil || len(before.keys) == maxListed && !l.prune {
			return before, err
		}
		before.keys = append(before.keys, k.KeyInfo)
	}
	before.isComplete = true
	return before, ctx.Err()
}

// mayHave reports whether key may exist. That is so for a key outside the prefix too; see [loader.destination].
func (s *listing) mayHave(key []byte) bool {
	_, isListed := slices.BinarySearchFunc(s.keys, key, func(k events.KeyInfo, key []byte) int {
		return bytes.Compare(k.Key, key)
	})
	return isListed || !s.isComplete || !bytes.HasPrefix(key, s.prefix)
}

// updatePrefix stores the items that differ from the cluster's, handles the keys that the input lacks, and reports the
// result.
func (l *loader) updatePrefix(ctx context.Context, a *app.App, c *client.Client, in input) error {
	mustAsk := false
	if l.prune && !l.yes {
		canUndo, err := keepsHistory(ctx, c)
		if err != nil {
			return err
		}
		mustAsk = !canUndo
	}
	if mustAsk && !a.CanPrompt() {
		return fmt.Errorf("%w--prune cannot be undone, because the cluster keeps no history: "+
			"check it with --dry-run, and pass --yes", app.ErrUsage)
	}

	before, err := l.list(ctx, c)
	if err != nil && (l.prune || ctx.Err() != nil) {
		return fmt.Errorf("nothing was loaded, because the keys below %q cannot be listed: %w", l.into, err)
	} else if err != nil {
		l.warn(fmt.Sprintf("cannot tell which keys below %q the %s lacks: %v", l.into, l.kind, app.OneLine(err)))
	}

	filter := changeFilter{client: c, before: &before, isSkipped: map[string]bool{}}
	loaded, err := l.store(ctx, a, c, filter.changed(ctx, in))
	// A key that is not written still counts as loaded.
	l.update.NotWritten = filter.unchanged
	loaded.Keys += filter.unchanged
	loaded.Again += filter.repeated

	if err == nil && !l.isNarrowed() {
		err = l.handleOthers(ctx, a, c, before.without(filter.has), mustAsk)
	}
	hasWritten := loaded.Keys > filter.unchanged
	if filter.overwrites && hasWritten || len(l.update.Pruned) > 0 {
		l.update.Undo = l.undoCommand(ctx, a, c, filter.expiring)
	}
	return reportLoad(a, l, loaded, err)
}

// undoCommand returns the command that reverts this load, or "" if history cannot. expiring is set if the load has
// replaced a value with a TTL.
func (l *loader) undoCommand(ctx context.Context, a *app.App, c *client.Client, expiring bool) string {
	id := client.OperationID(ctx)
	if canUndo, _ := keepsHistory(ctx, c); id == "" || !canUndo || !recordsAuthors(ctx, c) {
		return ""
	}
	return undoSearchCommand(a, "", expiring, id)
}

// describeUpdate prints the keys that were deleted, those that stay, and how to undo the load.
func (l *loader) describeUpdate(a *app.App) {
	u := &l.update
	for _, key := range u.Pruned {
		if l.dryRun {
			a.Notef("would delete %s", key)
		} else if len(u.Pruned) <= maxNamedOthers {
			a.Notef("deleted %s", key)
		}
	}

	if len(u.Others) > 0 {
		text := "not in the " + l.kind + ", but kept: " + strings.Join(u.Others, ", ")
		if u.hasMoreOthers {
			text += " and more"
		}
		if l.prune {
			text += "; a key with a TTL, or one that has just been written, is never deleted"
		} else if l.whyNoPrune() == "" {
			text += "; to delete such keys, add --prune"
		}
		a.Notef("%s", text)
	}
	if u.Undo != "" {
		a.Notef("to undo: %s", u.Undo)
	}
}

// changeFilter leaves out the items that the cluster has already. Writing them again would wake every watcher, and
// hide the last real change from dht undo.
type changeFilter struct {
	client *client.Client
	before *listing

	isSkipped  map[string]bool // has an entry for each key of the input that may have existed
	unchanged  int             // keys that are not written
	repeated   int             // skipped items whose key has occurred again
	overwrites bool            // an item may replace a value
	expiring   bool            // an item replaces a value with a TTL
}

// has reports whether the input has a key of the listing.
func (f *changeFilter) has(key string) bool {
	_, ok := f.isSkipped[key]
	return ok
}

// changed yields the items of in that must be written, in order.
func (f *changeFilter) changed(ctx context.Context, in input) itemSeq {
	return func(yield func(client.Item, error) bool) {
		// A goroutine reads ahead, so that a batch never waits for a slow pipe to fill it.
		var readErr error
		var reader sync.WaitGroup
		queue := make(chan client.Item, compareBatch)
		stop := make(chan struct{})
		reader.Go(func() {
			defer close(queue)
			readErr = sendAll(in.items, queue, stop)
		})
		defer reader.Wait()
		defer in.close()
		defer close(stop)

		var batch []client.Item
		for first := range queue {
			batch = append(batch[:0], first)
			for range len(queue) {
				batch = append(batch, <-queue)
			}
			for _, item := range f.filter(ctx, batch) {
				if !yield(item, nil) {
					return
				}
			}
		}
		if readErr != nil {
			yield(client.Item{}, readErr)
		}
	}
}

// sendAll sends items to queue, until they end or fail, or stop is closed.
func sendAll(items itemSeq, queue chan<- client.Item, stop <-chan struct{}) error {
	for item, err := range items {
		if err != nil {
			return err
		}
		select {
		case queue <- item:
		case <-stop:
			return nil
		}
	}
	return nil
}

// filter removes the items from batch that a quorum has already.
func (f *changeFilter) filter(ctx context.Context, batch []client.Item) []client.Item {
	var keys [][]byte
	for _, item := range batch {
		if f.before.mayHave(item.Key) {
			keys = append(keys, item.Key)
		}
	}
	if len(keys) == 0 {
		return batch
	}

	current := f.client.GetMany(ctx, keys, client.Level(events.LevelQuorum))
	changed := batch[:0]
	for _, item := range batch {
		isSkipped := false
		if f.before.mayHave(item.Key) {
			isSkipped = f.skips(item, &current[0])
			current = current[1:]
		}
		if !isSkipped {
			changed = append(changed, item)
		}
	}
	return changed
}

// skips reports whether item need not be written, given the result of reading its key.
func (f *changeFilter) skips(item client.Item, current *client.Each) bool {
	// An earlier item of the key may still be on its way, so a repeated key is always written.
	wasSkipped, isRepeated := f.isSkipped[string(item.Key)]
	if wasSkipped {
		f.unchanged--
		f.repeated++
	}

	isEqual := current.Err == nil && bytes.Equal(current.Value, item.Value) && current.Expires == item.Expires
	skips := isEqual && !isRepeated
	f.isSkipped[string(item.Key)] = skips
	if skips {
		f.unchanged++
	} else if !errors.Is(current.Err, events.ErrNotFound) {
		f.overwrites = true
		f.expiring = f.expiring || current.Expires != 0
	}
	return skips
}
