package monitor

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"dht/client"
	"dht/events"
	"dht/events/util/prose"
)

// ChangeInProgress returns the change of the cluster map that nodes report, or the zero value if there is none or it
// cannot be fetched. The result includes the nodes that are leaving the cluster, which the argument nodes lacks.
func ChangeInProgress(ctx context.Context, c *client.Client, nodes []client.NodeStatus) (change client.Moving) {
	if slices.ContainsFunc(nodes, func(n client.NodeStatus) bool { return n.Up && !n.Info.ChangeOver() }) {
		change, _ = c.Moving(ctx) // the status is useful without it
	}
	return change
}

// Progress is the state of a change of the cluster map, as shown by `dht apply`, `dht top` and the web UI.
type Progress struct {
	Epoch       uint64   `json:"epoch"`
	Keys        int      `json:"keys"`                   // keys left to move, counting each copy
	Total       int      `json:"total"`                  // keys to move in all
	Bytes       int64    `json:"bytes"`                  // approximate size of Keys
	RemainingMS int64    `json:"remaining_ms,omitempty"` // at the average rate; 0 until the rate is known
	Down        []string `json:"down,omitempty"`         // down nodes that the change is waiting for
	Text        string   `json:"text"`                   // a summary for display

	// Leaving has the running nodes that are no longer members, but have keys to hand over; see [Leaving].
	Leaving []NodeReport `json:"leaving,omitempty"`
}

// Pace tracks the rate at which the nodes move keys. The zero value is ready to use.
type Pace struct {
	epoch  uint64
	total  int       // keys to move in all
	peak   int       // the highest count of keys left, from which the rate is measured
	peakAt time.Time // the time of that count
}

// Next returns the progress of a running change, and the Pace to use for the next call.
func (p Pace) Next(change client.Moving, now time.Time) (Progress, Pace) {
	if p.epoch != change.Map.Epoch {
		p = Pace{epoch: change.Map.Epoch}
	}

	// The count grows while the nodes are still counting, so measure the rate from its peak.
	if change.Keys > p.peak {
		p.peak = change.Keys
		p.peakAt = now
	}
	p.total = max(p.total, change.Total)

	progress := Progress{Epoch: p.epoch, Keys: change.Keys, Total: p.total, Bytes: change.Bytes,
		RemainingMS: p.remaining(change.Keys, now).Milliseconds()}
	var obstacles, busy []string
	for _, c := range awaitedNodes(change) {
		if !c.hasHandedOver {
			busy = append(busy, c.Name)
		}
		if why := c.obstacle(); why != "" {
			obstacles = append(obstacles, c.Name+", "+why)
		}

		// A node that could not adopt the map still reports its former rule.
		isStuck := c.ServesNothing && c.cluster.Epoch < p.epoch
		isHandingOver := c.Rule == "" && !c.hasHandedOver
		if !c.Up {
			progress.Down = append(progress.Down, c.Name)
		} else if isHandingOver || isStuck {
			progress.Leaving = append(progress.Leaving, c)
		}
	}

	// A count of 0 proves nothing, and a full bar would be wrong: nodes also report it before they have counted, and
	// between their attempts to move keys.
	if change.Keys == 0 && (p.peak == 0 || len(obstacles) > 0) {
		progress.Total = 0
	}
	if len(obstacles) > 0 {
		progress.RemainingMS = 0
	}

	progress.Text = progress.text(obstacles, busy)
	if i := slices.IndexFunc(change.Left, func(l client.Leaving) bool { return l.Full }); i >= 0 && progress.Keys == 0 {
		progress.Text = fmt.Sprintf("No keys can move to %s, whose disk is full: free some space", change.Left[i].Node)
	}
	return progress, p
}

// awaitedNodes returns the reports of the nodes that have not finished a change. They have no counts of requests.
func awaitedNodes(change client.Moving) (reports []NodeReport) {
	for _, l := range change.Left {
		c := NodeReport{Name: l.Node, Up: l.Up}
		if i := slices.IndexFunc(change.Infos, func(info events.Info) bool { return info.Node == l.Node }); i >= 0 {
			c.Rule = change.Infos[i].Rule
			c.fill(change.Infos[i])
			c.Refusals = nil // not every user may see them
		}
		reports = append(reports, c)
	}
	return reports
}

// remaining estimates the time left. It returns 0 until the rate is known.
func (p Pace) remaining(left int, now time.Time) time.Duration {
	done := p.peak - left
	took := now.Sub(p.peakAt)
	if left == 0 || done == 0 || took < time.Second {
		return 0
	}
	takes := time.Duration(float64(took) * float64(left) / float64(done))
	return max(takes, time.Second).Round(time.Second)
}

// text summarizes what the change waits for, and the keys and time left. obstacles describes the nodes that cannot do
// their part, and busy names all that have not reported it as done.
func (p Progress) text(obstacles, busy []string) string {
	var parts []string
	for _, obstacle := range obstacles {
		parts = append(parts, "waiting for "+obstacle)
	}
	switch {
	case p.Keys > 0:
		parts = append(parts, fmt.Sprintf("%s of %s %s still to move, %s", humanize.Comma(int64(p.Keys)),
			humanize.Comma(int64(p.Total)), prose.Form(p.Total, "key is", "keys are"), humanize.Bytes(uint64(p.Bytes))))
	case len(parts) > 0: // they explain the wait
	case len(busy) > 0:
		return "Waiting for " + names(busy) + " to finish checking and moving keys"
	default:
		return "Waiting for the nodes to record the end of the change"
	}

	if p.RemainingMS > 0 {
		parts = append(parts, fmt.Sprintf("about %v left", time.Duration(p.RemainingMS)*time.Millisecond))
	}
	return strings.Join(parts, ", ")
}

// Bar returns a progress bar, or "" while the total is unknown.
func (p Progress) Bar(width int) string {
	if p.Total == 0 {
		return ""
	}
	done := width * (p.Total - p.Keys) / p.Total
	return strings.Repeat("█", done) + strings.Repeat("░", width-done)
}
