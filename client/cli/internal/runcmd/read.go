package runcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/events"
)

// A dump reads each key at another moment, so it may have half of an edit. A program must get the keys of one moment,
// also beside a key that changes all the time:
//
//  1. Dump the keys.
//  2. List them again. If some have changed, read those together, and repeat this step for the others.
//
// The others have then been the same from before that read until after it, unless one was created and deleted again
// meanwhile.

// maxRounds ends the search for one moment, because a folder may keep getting new keys.
const maxRounds = 10

// readPrefix calls add for each item with a prefix; see [environ.Source].
func readPrefix(ctx context.Context, c *client.Client, prefix string, add func(client.Item) error) error {
	items, err := readAtOneMoment(ctx, c, []byte(prefix))
	switch {
	case ctx.Err() != nil:
		return events.ErrInterrupted
	case errors.Is(err, events.ErrRefused):
		return fmt.Errorf("--prefix %s: %w", prefix, err)
	case err != nil:
		return app.OneLine(err)
	}

	for _, key := range slices.Sorted(maps.Keys(items)) {
		if err := add(items[key]); err != nil {
			return err
		}
	}
	return nil
}

func readAtOneMoment(ctx context.Context, c *client.Client, prefix []byte) (map[string]client.Item, error) {
	items, err := dump(ctx, c, prefix)
	if err != nil {
		return nil, err
	}

	busy := map[string]bool{}
	for range maxRounds {
		known := len(busy)
		if err := findChanged(ctx, c, prefix, items, busy); err != nil {
			return nil, err
		}
		if len(busy) == known {
			break
		}

		err := readTogether(ctx, c, busy, items)
		if errors.Is(err, events.ErrTooLarge) { // it is no edit of a configuration, and may be over by now
			clear(busy)
			items, err = dump(ctx, c, prefix)
		}
		if err != nil {
			return nil, err
		}
	}
	return items, nil
}

// dump returns the items with prefix, by key.
func dump(ctx context.Context, c *client.Client, prefix []byte) (map[string]client.Item, error) {
	items := map[string]client.Item{}
	var failures []error
	for item, err := range c.Dump(ctx, "", prefix) {
		switch {
		case errors.Is(err, events.ErrRefused): // every other node would refuse too
			return nil, err
		case err != nil:
			failures = append(failures, err)
		default:
			items[string(item.Key)] = item
		}
	}
	return items, errors.Join(failures...)
}

// findChanged adds to changed the keys with prefix that are no longer as in items.
func findChanged(ctx context.Context, c *client.Client, prefix []byte, items map[string]client.Item,
	changed map[string]bool) error {
	listed := map[string]bool{}
	for k, err := range c.List(ctx, prefix) {
		if err != nil {
			return err
		}
		listed[string(k.Key)] = true
		if k.Version != items[string(k.Key)].Version {
			changed[string(k.Key)] = true
		}
	}

	for key := range items {
		if !listed[key] {
			changed[key] = true
		}
	}
	return nil
}

// readTogether updates the given keys in items, to their values at one moment.
func readTogether(ctx context.Context, c *client.Client, names map[string]bool,
	items map[string]client.Item) (err error) {
	var keys [][]byte
	for name := range names {
		keys = append(keys, []byte(name))
	}

	for _, r := range c.GetTogether(ctx, keys) {
		switch {
		case errors.Is(r.Err, events.ErrNotFound):
			delete(items, string(r.Key))
		case r.Err == nil:
			items[string(r.Key)] = client.Item{Key: r.Key, Value: r.Value, Version: r.Version, Expires: r.Expires}
		default:
			err = cmp.Or(err, r.Err)
		}
	}
	return err
}
