package web

import (
	"context"
	"time"

	"dht/client"
	"dht/client/restore"
)

// expiringKeys are the keys with a TTL that an undo leaves out. An undo is a restore that reverts a group of writes, a
// [Burst] or an [Operation]. A restore writes keys with a TTL only with [restore.Options.Expiring].
type expiringKeys struct {
	keys       [][]byte
	incomplete string // why some may be missing
}

// findExpiring returns the keys that a restore of prefix writes only with [restore.Options.Expiring], except those that
// are in o.Keys already. The caller adds them to an undo that lists its keys. That undo cannot simply restore the whole
// prefix, because it might then also revert the writes of others.
func findExpiring(ctx context.Context, c *client.Client, to time.Time, prefix []byte, o restore.Options,
) (found expiringKeys, err error) {
	excluded := map[string]bool{}
	for _, key := range o.Keys {
		excluded[string(key)] = true
	}
	o.Keys = nil
	o.Prefix = prefix
	o.Partial = true // these plans only find keys

	// Plan the restore without and then with the keys that have a TTL. The difference is those keys.
	lasting, err := prepareBounded(ctx, c, to, o)
	if err != nil {
		return found, err
	}
	for _, step := range lasting.Steps() {
		excluded[string(step.Key)] = true
	}
	lasting.Close()

	o.Expiring = true
	all, err := prepareBounded(ctx, c, to, o)
	if err != nil {
		return found, err
	}
	defer all.Close()

	for _, step := range all.Steps() {
		if !excluded[string(step.Key)] {
			found.keys = append(found.keys, step.Key)
		}
	}
	if err := all.Err(); err != nil {
		found.incomplete = err.Error()
	}
	return found, nil
}
