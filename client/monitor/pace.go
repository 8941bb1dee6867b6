package monitor

import (
	"fmt"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"dht/client"
)

// Progress is how far the nodes are with a change of the cluster map, as `dht apply`, `dht top` and
// the page show it.
type Progress struct {
	Epoch       uint64   `json:"epoch"`
	Keys        int      `json:"keys"`                   // that are still to move: copies, where each key has several
	Total       int      `json:"total"`                  // that there were to move
	Bytes       int64    `json:"bytes"`                  // of Keys, about
	RemainingMS int64    `json:"remaining_ms,omitempty"` // at the rate so far; absent as long as that is a guess
	Down        []string `json:"down,omitempty"`         // nodes that are waited for
	Text        string   `json:"text"`                   // all this in words
}

// Pace is how fast the nodes bring keys to their places. The zero one is from before anybody looked.
type Pace struct {
	epoch uint64
	total int       // that there were to move
	first int       // that were left when they were counted first
	since time.Time // when that was
	idle  time.Time // since when no key has been left to move; zero while some are
}

// settleTime is how long no key must be left before all are reported as moved. Nodes also report none just after a
// change, until they have counted.
const settleTime = 2 * time.Second

// Next is how far a change is that is under way, and the pace by then.
func (p Pace) Next(change client.Moving, now time.Time) (Progress, Pace) {
	if p.epoch != change.Map.Epoch {
		p = Pace{epoch: change.Map.Epoch}
	}
	if change.Keys > p.first {
		p.first, p.since = change.Keys, now
	}
	p.total = max(p.total, change.Total)
	if change.Keys > 0 {
		p.idle = time.Time{}
	} else if p.idle.IsZero() {
		p.idle = now
	}
	settled := change.Keys == 0 && now.Sub(p.idle) >= settleTime
	is := Progress{Epoch: p.epoch, Keys: change.Keys, Total: p.total, Bytes: change.Bytes,
		RemainingMS: p.remaining(change.Keys, now).Milliseconds()}
	for _, l := range change.Left {
		if !l.Up {
			is.Down = append(is.Down, l.Node)
		}
	}
	if p.first == 0 && !settled {
		is.Total = 0 // not counted yet: a full bar would be wrong
	}
	is.Text = is.text(settled)
	return is, p
}

// remaining is zero as long as the rate is a guess.
func (p Pace) remaining(left int, now time.Time) time.Duration {
	done, took := p.first-left, now.Sub(p.since)
	if left == 0 || done == 0 || took < time.Second {
		return 0
	}
	takes := time.Duration(float64(took) * float64(left) / float64(done))
	return max(takes, time.Second).Round(time.Second)
}

// text says who is waited for, how much is left, and for how long.
func (p Progress) text(settled bool) string {
	var parts []string
	for _, name := range p.Down {
		parts = append(parts, "waiting for "+name+", which is down")
	}
	switch {
	case p.Keys > 0:
		parts = append(parts, fmt.Sprintf("%s of %s keys are still to move, %s", humanize.Comma(int64(p.Keys)),
			humanize.Comma(int64(p.Total)), humanize.Bytes(uint64(p.Bytes))))
	case len(parts) > 0:
	case p.Total == 0:
		return "Counting the keys to move"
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

// Bar draws how much has moved; it is empty as long as nobody knows how much there is.
func (p Progress) Bar(width int) string {
	if p.Total == 0 {
		return ""
	}
	done := width * (p.Total - p.Keys) / p.Total
	return strings.Repeat("█", done) + strings.Repeat("░", width-done)
}
