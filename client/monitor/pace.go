package monitor

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"dht/client"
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
}

// Pace tracks the rate at which the nodes move keys. The zero value is ready to use.
type Pace struct {
	epoch     uint64
	total     int       // keys to move in all
	peak      int       // the highest count of keys left, from which the rate is measured
	peakAt    time.Time // the time of that count
	idleSince time.Time // when the count reached 0; zero while keys are left
}

// settleTime is how long the count of keys left must stay at 0 before all are reported as moved. A count of 0 alone
// proves nothing: nodes also report it just after a change, until they have counted.
const settleTime = 2 * time.Second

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

	if change.Keys > 0 {
		p.idleSince = time.Time{}
	} else if p.idleSince.IsZero() {
		p.idleSince = now
	}
	settled := change.Keys == 0 && now.Sub(p.idleSince) >= settleTime

	progress := Progress{Epoch: p.epoch, Keys: change.Keys, Total: p.total, Bytes: change.Bytes,
		RemainingMS: p.remaining(change.Keys, now).Milliseconds()}
	for _, l := range change.Left {
		if !l.Up {
			progress.Down = append(progress.Down, l.Node)
		}
	}
	if p.peak == 0 && !settled {
		progress.Total = 0 // not counted yet: a full bar would be wrong
	}

	progress.Text = progress.text(settled)
	// A full disk stalls the change. A node reports no keys left between its attempts to move them, so a count of 0
	// does not mean that it has finished.
	if i := slices.IndexFunc(change.Left, func(l client.Leaving) bool { return l.Full }); i >= 0 && progress.Keys == 0 {
		progress.Text = fmt.Sprintf("No keys can move to %s, whose disk is full: free some space", change.Left[i].Node)
	}
	return progress, p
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

// text summarizes the nodes that are down, and the keys and time left.
func (p Progress) text(settled bool) string {
	var parts []string
	for _, name := range p.Down {
		parts = append(parts, "waiting for "+name+", which is down")
	}
	switch {
	case p.Keys > 0:
		parts = append(parts, fmt.Sprintf("%s of %s %s still to move, %s", humanize.Comma(int64(p.Keys)),
			humanize.Comma(int64(p.Total)), prose.Form(p.Total, "key is", "keys are"), humanize.Bytes(uint64(p.Bytes))))
	// A node that is down explains the wait, and nothing is added.
	case len(parts) > 0:
	case p.Total == 0:
		return "Checking the placement of keys"
	case settled:
		return "All keys have moved; deleting the old copies"
	default:
		return "Checking for more keys to move"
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
