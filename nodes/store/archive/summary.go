package archive

import (
	"slices"

	"dht/events"
	"dht/nodes/history"
	"dht/nodes/store/segment"
)

// recordKind tells which records of a key are similar for a [history.Summary].
type recordKind int

const (
	kindValue recordKind = iota
	kindExpiring
	kindTombstone
	kindIntent
	numKinds
)

func kindOf(r *events.Record) recordKind {
	switch {
	case r.Deleted:
		return kindTombstone
	case r.IsIntent():
		return kindIntent
	case r.Expires != 0:
		return kindExpiring
	}
	return kindValue
}

// summary shortens one page as a [history.Summary] asks.
type summary struct {
	changed  history.KeyFilter
	isChange [numKinds]bool
	last     [numKinds]map[string]int // the index in the page of each key's last line
}

func newSummary(q history.Query) *summary {
	s := &summary{changed: slices.Clone(q.Summary.Changed)}
	if !q.Baseline {
		s.isChange = [numKinds]bool{kindValue: true, kindTombstone: true, kindExpiring: q.Summary.Expiring}
	}
	for kind := range s.last {
		s.last[kind] = map[string]int{}
	}
	return s
}

// add adds a line to the page of a scan, unless the client does not need it.
func (s *summary) add(to *scan, line *segment.Line) error {
	record := line.Record
	kind := kindOf(&record)
	needed := s.isChange[kind] || s.changed.MayContain(record.Key)
	if !needed || line.Kind == segment.KindDrop {
		return nil
	}
	if i, ok := s.last[kind][string(record.Key)]; ok && to.page.Lines[i].Interval == to.interval {
		to.page.Lines[i].Omitted += int64(len(record.Key) + len(record.Value))
		return nil
	}
	record.Value = nil
	if err := to.add(&segment.Line{Record: record}, history.Position{}); err != nil {
		return err
	}
	i := len(to.page.Lines) - 1
	to.page.Lines[i].Size = len(line.Record.Value)
	s.last[kind][string(record.Key)] = i
	s.changed.Add(record.Key)
	return nil
}
