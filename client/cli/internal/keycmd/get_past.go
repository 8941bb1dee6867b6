package keycmd

import (
	"context"
	"fmt"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/events"
)

// pastGetter implements dht get --at, which reads past values from the nodes' history. Its fields come from the flags.
// unconfirmed accepts values that too few owners show; see [client.DumpAtOptions].
type pastGetter struct {
	at          string
	version     events.Version // set if at is a version instead of a time
	unconfirmed bool
}

// check validates the flags for a number of keys, which is 0 for a prefix.
func (g *pastGetter) check(keys int) (err error) {
	if g.at != "" {
		g.version, err = checkPast(g.at, keys)
	} else if g.unconfirmed {
		err = errUnconfirmedAlone
	}
	return err
}

func (g *pastGetter) getKey(ctx context.Context, a *app.App, c *client.Client, key []byte) error {
	if err := events.CheckKey(key); err != nil {
		return err
	}
	if !g.version.IsZero() {
		return g.getVersion(ctx, a, c, key)
	}

	found, err := g.each(ctx, a, c, client.DumpAtOptions{Keys: [][]byte{key}}, printValue)
	if err == nil && !found {
		return fmt.Errorf("%w: %.64q did not exist at that time; dht history KEY lists its values", events.ErrNotFound, key)
	}
	return err
}

func (g *pastGetter) getVersion(ctx context.Context, a *app.App, c *client.Client, key []byte) error {
	r, err := c.Revision(ctx, key, g.version)
	if err != nil {
		return err
	}
	if r.Deleted {
		return fmt.Errorf("%w: that version is the deletion of %.64q; choose an older one", events.ErrNotFound, key)
	}
	noteRevision(a, r)
	return printValue(a, resultOf(r.Item))
}

func (g *pastGetter) getPrefix(ctx context.Context, a *app.App, c *client.Client, prefix string) error {
	found, err := g.each(ctx, a, c, client.DumpAtOptions{Prefix: []byte(prefix)}, printPair)
	if err == nil && !found {
		a.Cautionf("no key began with %q at that time", prefix)
	}
	return err
}

// each calls show for the selected keys that existed at the time, and reports whether there were any.
func (g *pastGetter) each(ctx context.Context, a *app.App, c *client.Client, o client.DumpAtOptions,
	show func(*app.App, client.Result) error) (found bool, _ error) {
	at, err := resolveTime(ctx, a, c, g.at)
	if err != nil {
		return false, err
	}

	// Warn of the keys that were written so near the time of --at that history cannot tell which came first.
	var near nearKeys
	defer near.warn(a, at, "--at")
	o.Near = near.add
	o.Unconfirmed = g.unconfirmed
	for item, err := range c.DumpAt(ctx, at, o) {
		if err != nil {
			return found, advisePast(err)
		}
		if err := show(a, resultOf(item)); err != nil {
			return found, err
		}
		found = true
	}
	return found, nil
}

func resultOf(item client.Item) client.Result {
	return client.Result{Key: item.Key, Value: item.Value, Version: item.Version, Expires: item.Expires}
}
