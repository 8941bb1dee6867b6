package client

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"dht/events"
)

// Revision returns the newest revision of key that [Client.History] lists with a version, even if it is unconfirmed.
// If all owners have answered and none has it, the error wraps [events.ErrNotFound].
func (c *Client) Revision(ctx context.Context, key []byte, version events.Version) (Revision, error) {
	for limit := 16; ; limit *= 4 { // most searches are for a recent one
		h, err := c.History(ctx, key, limit)
		if err != nil {
			return Revision{}, err
		}

		for _, r := range h.Revisions {
			if r.Version == version {
				return r, nil
			}
		}

		if h.More {
			continue
		}

		err = events.ErrNotFound
		// An owner that has not answered may have the revision.
		if nodes := slices.Sorted(maps.Keys(h.Missing)); len(nodes) > 0 {
			err = h.Missing[nodes[0]]
		}
		return Revision{}, fmt.Errorf("%w: the history of %.64q does not list version %s", err, key, version)
	}
}
