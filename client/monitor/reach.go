package monitor

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/dustin/go-humanize"

	"dht/client"
	"dht/events"
)

// ShortHistory describes a history that its size has cut to less than half of its setting.
type ShortHistory struct {
	Node    string
	Reach   time.Duration // how far back it reaches
	Keep    time.Duration // how far it should
	Limit   HistoryLimit
	Busiest string // the key or prefix with the most bytes written recently, if known
}

// HistoryLimit is the space that a node's history may take.
type HistoryLimit struct {
	Bytes  int64
	ByDisk bool // free space rather than history_size sets it
}

// LimitOf returns the limit of a node's history.
func LimitOf(info *events.Info) HistoryLimit {
	if disk := info.History.DiskLimit(info.Disk.Free); info.Disk.Size > 0 && disk < info.History.MaxBytes {
		return HistoryLimit{Bytes: disk, ByDisk: true}
	}
	return HistoryLimit{Bytes: info.History.MaxBytes}
}

func (l HistoryLimit) String() string {
	if l.ByDisk {
		return humanize.Bytes(uint64(l.Bytes)) + " (a quarter of the free space)"
	}
	return humanize.Bytes(uint64(l.Bytes)) + " (history_size)"
}

// Advice says how to raise the limit on a node.
func (l HistoryLimit) Advice(node string) string {
	if l.ByDisk {
		return "free disk space on " + node
	}
	return "raise history_size in the cluster file and run dht apply with that file"
}

// ShortestHistory returns the shortest [ShortHistory] of the nodes, or nil if there is none.
func ShortestHistory(nodes []client.NodeStatus) (shortest *ShortHistory) {
	for _, n := range nodes {
		h := n.Info.History
		reach := time.Duration(max(0, n.Info.Date-h.OffsetMS-h.Since)) * time.Millisecond
		keep := time.Duration(h.KeepMS) * time.Millisecond
		if !n.Up || !h.Truncated || reach >= keep/2 {
			continue
		}
		if shortest == nil || reach < shortest.Reach {
			shortest = &ShortHistory{Node: n.Name, Reach: reach, Keep: keep, Limit: LimitOf(&n.Info)}
		}
	}
	return shortest
}

// FindBusiest sets s.Busiest, unless the user may not read history or that takes too long.
func (s *ShortHistory) FindBusiest(ctx context.Context, c *client.Client) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if recent, err := c.RecentChanges(ctx, client.RecentOptions{Expiring: true}); err == nil {
		s.Busiest = busiest(recent.Bursts)
	}
}

// busiest returns the prefix whose bursts have written the most bytes.
func busiest(bursts []client.Burst) (prefix string) {
	written := map[string]int64{}
	for _, b := range bursts {
		written[string(b.Prefix)] += b.Bytes
	}
	for _, p := range slices.Sorted(maps.Keys(written)) {
		if written[p] > written[prefix] {
			prefix = p
		}
	}
	return prefix
}

// Problem describes s in a sentence without a capital or a full stop.
func (s *ShortHistory) Problem() string {
	text := fmt.Sprintf("the history on %s reaches back only %s instead of %s, because it is limited to %v",
		s.Node, Roughly(s.Reach), Roughly(s.Keep), s.Limit)
	if s.Busiest != "" {
		text += fmt.Sprintf("; the busiest prefix is %.80q", s.Busiest)
	}
	return text
}

// Advice says what to do about s.
func (s *ShortHistory) Advice() string {
	return s.Limit.Advice(s.Node) + ", or write large values less often"
}

// HistoryStart formats [events.HistoryStatus.Since]. It rounds up, so that a restore can reach the time shown.
func HistoryStart(since int64) string { return time.UnixMilli(since + 999).Format(time.DateTime) }

// Roughly returns a duration in its largest whole unit, such as "7 hours".
func Roughly(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d >= 2*day:
		return fmt.Sprintf("%d days", d/day)
	case d >= 2*time.Hour:
		return fmt.Sprintf("%d hours", d/time.Hour)
	case d >= 2*time.Minute:
		return fmt.Sprintf("%d minutes", d/time.Minute)
	}
	return fmt.Sprintf("%d s", d/time.Second)
}
