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

// beginUndoable notes the time before the keys that o selects are deleted. Call finish after the deletes: it prints
// intro, and then the command that recreates the keys. finish prints nothing if the time could not be noted, as in a
// cluster without history.
func beginUndoable(ctx context.Context, a *app.App, c *client.Client, intro string, o restore.Options) (finish func()) {
	// A checkpoint is a time on the cluster's clock that separates the earlier writes from the later ones in history.
	// Only an admin can take one, and only an admin can run the undo.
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
		// The last argument estimates the end of the deletes, in case the second checkpoint fails.
		o.UnchangedSince = past.End(ctx, checkpoint, before.Add(time.Since(start)))
		a.Notef("%s: %s", intro, ownUndoCommand(ctx, a, c, before, o))
	}
}

// awaitMarks replaces [client.Client.Checkpoint] for a user who is no admin.
//
// History dates writes by marks. A mark is a note of where a node's journal ended at some time, and follows a write
// within [history.MarkInterval], or within [history.FirstMark] after a pause. A checkpoint makes the nodes record their
// marks at once. awaitMarks cannot do that, so it sleeps until the marks are due, plus a margin. It returns a time just
// before the present on the slowest node's clock.
func awaitMarks(ctx context.Context, c *client.Client) (time.Time, error) {
	_ = sleep.For(ctx, history.MarkInterval+2*history.FirstMark)
	nodes, err := c.Status(ctx)

	slowest := int64(math.MaxInt64)
	for _, n := range nodes {
		if n.Info.Date > 0 {
			// Date is the node's expiry clock, which is OffsetMS ahead of the times in its history.
			slowest = min(slowest, n.Info.Date-n.Info.History.OffsetMS)
		}
	}
	return time.UnixMilli(slowest - 1), err
}
