package replay

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"dht/events"
	"dht/nodes/history"
)

// Log is the history of one key.
type Log struct {
	Revisions []Revision       // the newest first
	More      bool             // older revisions were left out
	Since     int64            // the start of the longest history of a node
	Missing   map[string]error // the key's past and present owners that could not answer
}

// Revision is a value that a key had, or its deletion. The state at Latest has it, or a newer one with the same time.
// Earliest is 0 if it was written before the history began.
type Revision struct {
	events.Record
	history.Interval
	Unconfirmed bool // less than a quorum show it, so the write may have failed
}

// Revisions returns the newest revisions of a key, or all of them if limit is 0.
func (c Cluster) Revisions(name []byte, limit int) (Log, error) {
	log, lines, since := Log{}, map[string][]history.Line{}, map[string]int64{}
	scan := c.newScan(history.Query{To: math.MaxInt64, Keys: [][]byte{name}}, func(node string, p *history.Page) error {
		if p.Since > 0 {
			log.Since, since[node] = min(p.Since, cmp.Or(log.Since, p.Since)), p.Since
		}
		lines[node] = appendChanges(lines[node], p.Lines)
		if excess := len(lines[node]) - limit - 1; limit > 0 && excess > 0 {
			lines[node] = slices.Delete(lines[node], 0, excess)
		}
		return nil
	})
	if scan.run(c.Nodes); len(scan.layouts) == 0 {
		return Log{}, noAnswer(scan.missing)
	}
	owners := everOwners(scan.layouts, name)
	scan.run(owners) // some may have left the cluster
	maps.DeleteFunc(scan.missing, func(node string, _ error) bool { return !slices.Contains(owners, node) })
	var vs versions
	for _, node := range scan.finished {
		for i := range lines[node] {
			vs = vs.with(node, &lines[node][i])
		}
	}
	vs = foldCopies(vs)
	if log.More = limit > 0 && len(vs) > limit; log.More {
		vs = vs[len(vs)-limit:]
	}
	if err := c.fetch(vs); err != nil {
		return Log{}, err
	}
	for _, v := range slices.Backward(vs) {
		quorum, _, err := quorums(mapsAt(scan.layouts, v.first().Latest))
		if err != nil {
			return Log{}, err
		}
		r := v.revision(quorum, since)
		if n := len(log.Revisions); n > 0 && r.Latest >= log.Revisions[n-1].Latest {
			r = v.revision(quorum, nil) // a time that is refused is better than one that selects another value
		}
		log.Revisions = append(log.Revisions, r)
	}
	log.Missing = scan.missing
	return log, nil
}

// appendChanges appends those lines of a node that changed the value. Of the lines from before its history began, it
// keeps the last.
func appendChanges(changes, lines []history.Line) []history.Line {
	for _, l := range lines {
		switch {
		case !l.Known() || l.IsIntent():
		case l.Earliest == 0:
			changes = append(changes[:0], l)
		case len(changes) == 0 || !repeats(&changes[len(changes)-1].Record, &l.Record, l.Latest):
			changes = append(changes, l)
		}
	}
	return changes
}

// foldCopies combines adjacent records that differ only in their ballots.
func foldCopies(vs versions) (folded versions) {
	for _, v := range vs {
		if len(folded) == 0 || !repeats(&folded[len(folded)-1].Record, &v.Record, v.first().Latest) {
			folded = append(folded, v)
			continue
		}
		for _, h := range v.holders {
			folded[len(folded)-1].add(h)
		}
	}
	return folded
}

// repeats reports whether a record that was stored by time t only copied the previous one, or recorded its expiry.
func repeats(previous, next *events.Record, t int64) bool {
	if isTombstone(next) {
		return !previous.Live(time.UnixMilli(t))
	}
	return next.Writing() == previous.Writing() && next.Expires == previous.Expires
}

// isTombstone reports whether r records a delete. One that has moved at one copy is a value that expired in 1970.
func isTombstone(r *events.Record) bool { return !r.Live(time.UnixMilli(1)) }

// revision returns v with the first time at which [state.choose] selects it, given when the history of each node
// begins.
func (v *version) revision(quorum int, since map[string]int64) Revision {
	r := Revision{Record: v.visible(), Interval: v.first().Interval, Unconfirmed: len(v.holders) < quorum}
	if isTombstone(&r.Record) {
		r.Record = events.Record{Key: r.Key, Version: r.Version, Deleted: true}
	}
	if !r.Unconfirmed && quorum > 0 {
		counts := func(h holder) int64 { return max(h.Earliest+1, since[h.node]) }
		slices.SortFunc(v.holders, func(a, b holder) int { return cmp.Compare(counts(a), counts(b)) })
		r.Latest = max(r.Latest, counts(v.holders[quorum-1]))
	}
	return r
}
