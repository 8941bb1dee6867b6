package restore

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"iter"
	"time"

	"dht/client"
	"dht/events"
)

// A plan compares two sources: the present, which it reads first, and the past, which history supplies. Either may be
// incomplete, because nodes are down or history has gaps.

// state describes a value without holding it. It is zero for a key that does not exist.
type state struct {
	version events.Version
	expires int64
	sum     [sha256.Size]byte
	size    int
}

// present holds the current state of the selected keys.
type present struct {
	values map[string]state
	err    error // why some keys could not be read

	// isUnavailable reports whether key is one of those that could not be read. After a listing of a prefix it may miss
	// such a key, which then seems absent. That is safe, because the write that recreates the key is conditional on the
	// key being absent.
	isUnavailable func(key []byte) bool
}

// readPresent reads the keys whose owners are available.
func readPresent(ctx context.Context, c *client.Client, o Options) (*present, error) {
	p := &present{values: map[string]state{}, isUnavailable: func([]byte) bool { return false }}
	if len(o.Keys) > 0 {
		return p, p.readKeys(ctx, c, o.Keys)
	}

	for item, err := range c.Dump(ctx, "", o.Prefix) {
		switch {
		case err == nil:
			p.values[string(item.Key)] = state{item.Version, item.Expires, sha256.Sum256(item.Value), len(item.Value)}
		case !errors.Is(err, events.ErrOwnerOffline):
			return nil, err
		case p.err == nil:
			p.err = err
		}
		if o.Progress != nil {
			o.Progress()
		}
	}

	if p.err != nil {
		return p, p.findOutage(ctx, c)
	}
	return p, nil
}

// readKeys reads the named keys. It fails if none can be read, or for another cause than an offline owner.
func (p *present) readKeys(ctx context.Context, c *client.Client, keys [][]byte) error {
	failed := map[string]bool{}
	p.isUnavailable = func(key []byte) bool { return failed[string(key)] }
	for i, r := range c.GetMany(ctx, keys) {
		switch {
		case r.Err == nil:
			p.values[string(keys[i])] = state{r.Version, r.Expires, sha256.Sum256(r.Value), len(r.Value)}
		case !errors.Is(r.Err, events.ErrNotFound):
			p.err = fmt.Errorf("%.64q: %w", keys[i], r.Err)
			failed[string(keys[i])] = true
			if !errors.Is(r.Err, events.ErrOwnerOffline) {
				return p.err
			}
			if len(failed) == len(keys) {
				return fmt.Errorf("%w; start the nodes that dht status shows as down", p.err)
			}
		}
	}
	return nil
}

// findOutage sets p.isUnavailable after an incomplete listing, which does not say which keys it has missed. It looks
// for the nodes that are down, and counts a key as unavailable if it lacks a majority of its owners. If no node is
// down, it returns p.err.
func (p *present) findOutage(ctx context.Context, c *client.Client) error {
	nodes, err := c.Status(ctx)
	if err != nil {
		return err
	}

	down := map[string]bool{}
	for _, n := range nodes {
		if !n.Up || n.Info.Unavailable {
			down[n.Name] = true
		}
	}
	if len(down) == 0 {
		return p.err
	}

	m, err := c.Map(ctx)
	if err != nil {
		return err
	}
	p.isUnavailable = func(key []byte) bool {
		up := 0
		for _, owner := range m.Owners(key, nil) {
			if !down[m.NodeName(owner)] {
				up++
			}
		}
		return up < m.Majority()
	}
	return nil
}

// revisionItems yields the state that restoring r leads to at time now.
func revisionItems(r client.Revision, now time.Time, o Options) iter.Seq2[client.Item, error] {
	// A value that has expired is restored without a TTL; see [PrepareRevision].
	if o.Expiring && r.Expires <= now.UnixMilli() {
		r.Expires = 0
	}
	return func(yield func(client.Item, error) bool) {
		if !r.Deleted {
			yield(r.Item, nil)
		}
	}
}

// unknown describes the keys whose past state history cannot tell. The UncertainError names such keys. If gap is set,
// there may be further ones, whose names are unknown too.
type unknown struct {
	client.UncertainError
	named map[string]bool // the same keys
	gap   *client.GapError
}

// readPast calls visit for each known item of a past state.
func readPast(items iter.Seq2[client.Item, error], visit func(client.Item) error) (unknown, error) {
	u := unknown{named: map[string]bool{}}
	for item, err := range items {
		var uncertain *client.UncertainError
		switch {
		case errors.As(err, &u.gap):
			u.UncertainError = u.gap.Uncertain
		case errors.As(err, &uncertain):
			u.UncertainError = *uncertain
		case err != nil:
			return u, err
		default:
			if err := visit(item); err != nil {
				return u, err
			}
		}
	}

	for _, key := range u.Keys {
		u.named[string(key)] = true
	}
	return u, nil
}

// hides reports whether key may have existed in the past, although history has yielded no item for it.
func (u *unknown) hides(key []byte) bool {
	if u.gap != nil {
		return u.gap.Hides(key)
	}
	return u.named[string(key)]
}
