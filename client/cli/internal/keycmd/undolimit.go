package keycmd

import (
	"context"
	"fmt"
	"slices"

	"github.com/dustin/go-humanize"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/client/monitor"
	"dht/client/restore"
	"dht/nodes/history"
	"dht/nodes/placement"
	"dht/nodes/store/disk"
)

// History, the replaced values that an undo needs, has a size limit on each node. This file warns before a command
// whose undo would suffer from that limit. It looks for three problems, in this order:
//
//   - The change is so large that it may not fit into history at all.
//   - History is nearly full, so its older part is thinned: it loses the busy keys, which are written most, and keeps
//     the other, quiet ones. The values of this change may be among those that are lost.
//   - Some node's history reaches back less far than its setting says.
//
// See docs/design/history.md.

// replaced is a current value that a command is about to overwrite or delete.
type replaced struct {
	key   []byte
	bytes int64
}

// replacedBy returns the values that a restore overwrites or deletes.
func replacedBy(p *restore.Plan) (values []replaced) {
	for _, s := range p.Steps() {
		if s.Action != restore.Recreate {
			values = append(values, replaced{s.Key, int64(s.Replaces)})
		}
	}
	return values
}

// warnOfShortUndo warns if history will not keep the replaced values for as long as its setting says. It returns the
// words that introduce the command that undoes the change.
func warnOfShortUndo(ctx context.Context, a *app.App, c *client.Client, values []replaced) (intro string) {
	const promise = "to undo"

	if len(values) == 0 {
		return promise
	}
	// The warning is only advice, so an error does not stop the command.
	m, err := c.Map(ctx)
	if err != nil {
		return promise
	}
	nodes, err := c.Status(ctx)
	if err != nil {
		return promise
	}

	// Report only the first of these limits.
	if warning := historyOverflow(m, nodes, values); warning != "" {
		a.Warnf("%s", warning)
		return "to try an undo before history drops the values"
	}
	if thin := monitor.ThinHistoryOf(ctx, c, nodes); thin != nil && mayBeCut(thin, nodes, values) {
		a.Warnf("history is full, and keeps busy or large folders for only %s", monitor.Roughly(thin.BusyReach))
		return "to undo within about " + monitor.Roughly(thin.BusyReach)
	}
	if short := monitor.ShortestHistory(nodes); short != nil {
		a.Warnf("%s", short.Problem())
		return "to undo within about " + monitor.Roughly(short.Reach)
	}
	return promise
}

// mayBeCut reports whether some of the values will probably be dropped when their part of history is thinned. That is
// so in two cases:
//
//   - One of the values belongs to a busy key.
//   - Some node has thinned its history before (QuietSince is not 0), and the values need more than half of the space
//     that a thinned part has on that node.
func mayBeCut(thin *monitor.ThinHistory, nodes []client.NodeStatus, values []replaced) bool {
	var needed int64
	for _, v := range values {
		if thin.Busy.Has(v.key) {
			return true
		}
		// Count two lines for each value: its own, and its tombstone.
		needed += disk.Needed(2, int64(len(v.key))+v.bytes)
	}

	return slices.ContainsFunc(nodes, func(n client.NodeStatus) bool {
		return n.Info.History.QuietSince != 0 && 2*needed > history.ThinBytes(monitor.LimitOf(&n.Info).Bytes)
	})
}

// mergeFactor estimates how many bytes merges move into history for each byte that they remove from the journal. It is
// above 1 because history keeps the whole segments that a merge has rewritten, with their live records.
const mergeFactor = 5

// historyOverflow returns a warning if the values may not fit the history of one of their owners.
func historyOverflow(m *placement.Map, nodes []client.NodeStatus, values []replaced) string {
	removed := map[string]int64{}
	for _, v := range values {
		for _, owner := range m.Owners(v.key, nil) {
			removed[m.NodeName(owner)] += disk.Needed(1, int64(len(v.key))+v.bytes)
		}
	}

	for _, n := range nodes {
		// Estimate what the change adds to this node's history. It cannot be more than all of the node's keys, each
		// with a tombstone.
		needed := min(mergeFactor*removed[n.Name], disk.Needed(2*n.Info.Keys, n.Info.Bytes))
		limit := monitor.LimitOf(&n.Info)
		// Since is 0 on a node without history. WholeBytes is the part of the limit that is never thinned.
		if n.Up && n.Info.History.Since != 0 && needed > history.WholeBytes(limit.Bytes) {
			return fmt.Sprintf("this may be impossible to undo: it needs up to %s of history on %s, which is limited "+
				"to %v, of which one change may use five eighths. "+
				"To be safe, first save the keys with dht dump -o FILE, or %s",
				humanize.Bytes(uint64(needed)), n.Name, limit, limit.Advice(n.Name))
		}
	}
	return ""
}
