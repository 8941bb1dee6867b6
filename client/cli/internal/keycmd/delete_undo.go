package keycmd

import (
	"context"
	"errors"
	"math"
	"time"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/client/internal/past"
	"dht/client/restore"
	"dht/events"
	"dht/events/util/sleep"
	"dht/nodes/history"
)

// beginUndoable notes the time before the selected keys are deleted. Call finish afterwards, to print the command that
// recreates them, after the words in intro. It prints nothing if there is no history.
func beginUndoable(ctx context.Context, a *app.App, c *client.Client, intro string, o restore.Options) (finish func()) {
	checkpoint := c.Checkpoint
	before, err := checkpoint(ctx)
	if errors.Is(err, events.ErrPermission) {
		intro += ", an admin can run"
		checkpoint = func(ctx context.Context) (time.Time, error) { return awaitMarks(ctx, c) }
		before, err = checkpoint(ctx)
	}
	if err != nil {
		return func() {}
	}

	start := time.Now()
	return func() {
		// The undo must only recreate keys, and skip those that somebody has written since the deletes ended.
		o.Only = []restore.Action{restore.Recreate}
		o.UnchangedSince = past.End(ctx, checkpoint, before.Add(time.Since(start)))
		a.Notef("%s: %s", intro, ownUndoCommand(ctx, a, c, before, o))
	}
}

// awaitMarks replaces [client.Client.Checkpoint] for a user who is no admin. History dates writes by marks, which a
// node records up to [history.MarkInterval] after a write. A checkpoint makes the nodes do so at once; awaitMarks waits
// until they have. It returns a time just before that of the slowest node's clock.
func awaitMarks(ctx context.Context, c *client.Client) (time.Time, error) {
	_ = sleep.For(ctx, history.MarkInterval+2*history.FirstMark)
	nodes, err := c.Status(ctx)

	slowest := int64(math.MaxInt64)
	for _, n := range nodes {
		if n.Info.Date > 0 {
			slowest = min(slowest, n.Info.Date-n.Info.History.OffsetMS)
		}
	}
	return time.UnixMilli(slowest - 1), err
}
