package sim

import (
	"bytes"
	"cmp"
	"errors"
	"math"
	"slices"

	"dht/events"
	"dht/nodes/history"
)

// This file simulates the history that a node keeps for undo; see docs/design/history.md. Each stored record is a line
// of the journal. A mark notes where the journal ended at some time, and so dates the lines before it. A merge removes
// obsolete lines from the journal, but they stay readable as history until that is trimmed. Here no line is ever
// deleted: it only carries the number of the merge that removed it.

// journal simulates the lines and marks on a disk that keeps history.
type journal struct {
	lines   []journalLine
	marks   []mark
	synced  int     // number of marks that survive a power failure
	merges  []int64 // the time of each
	trimmed int     // number of merges whose inputs are gone
	folds   []fold  // the oldest first
}

// fold simulates the thinning of old history, in which a node rewrites a stretch of it without some keys to save space.
// The cuts name those keys.
type fold struct {
	from, to int // the stretch consists of the marks m with from <= m.merges < to
	cuts     history.Cuts
}

// fold thins a random part of the history. Nodes choose independently, so their cuts differ.
func (j *journal) fold(s *Simulation) {
	for from := j.trimmed; from < len(j.merges) && s.chance(0.7); {
		f := fold{from: from, to: from + 1 + s.IntN(min(8, len(j.merges)-from))}
		for range s.IntN(2) {
			scope := pick(s, history.ScopeKey, history.ScopeSiblings, history.ScopePrefix)
			f.cuts = append(f.cuts, history.Cut{Name: []byte(key(s.IntN(maxKeys))), Scope: scope})
		}
		j.folds = append(j.folds, f)
		from = f.to
	}
}

// viewAfter returns which lines a scan sees, given the number of merges before its first mark. The scan misses the
// lines that were removed by the merges numbered up to view, and the keys in cuts.
//
// Normally view equals merges. If the mark lies within a fold, view is the number of merges before that fold. cuts has
// the cuts of that fold and of all later ones.
func (j *journal) viewAfter(merges int) (view int, cuts history.Cuts) {
	view = merges
	for _, f := range j.folds {
		if merges < f.to {
			view = min(view, f.from)
			cuts = append(cuts, f.cuts...)
		}
	}
	return view, cuts
}

type journalLine struct {
	events.Record
	removedBy int // number of the merge, from 1; 0 while the line is in a current segment
}

// mark records the number of lines (end) and of merges at one time, and the cluster maps in use then.
type mark struct {
	history.Stamp
	end, merges int
	maps        []events.Cluster
	readings    []history.ClockReading
}

// mark records where the journal ends now. It reports false if the node cannot mark yet.
func (s *store) mark() bool {
	p := s.process
	j := &s.journal
	if !p.machine.params.history || !s.filled || p.expiryClock.Begun().IsZero() {
		return false
	}

	p.machine.sampleClocks()
	var last mark
	if len(j.marks) > 0 {
		last = j.marks[len(j.marks)-1]
	}
	m := mark{last.Next(p.expiryClock.Now(), p.expiryClock.Ahead()), len(j.lines), len(j.merges), s.maps, s.readings}
	s.readings = nil
	j.marks = append(j.marks, m)
	s.marked = true
	return true
}

// beforeChange is called before the journal or the maps change. It makes sure that marks date the change: if none is
// scheduled, it marks now and schedules the next mark.
//
// Two flags control this. s.marking is true while a call of markChanges is scheduled. s.marked is true from a mark
// until the next change.
func (s *store) beforeChange() {
	if !s.marking && s.mark() {
		s.marking = true
		s.process.after(history.FirstMark, s.markChanges)
	}
	s.marked = false
}

// markChanges marks and schedules itself again if something has changed since the last mark. Otherwise the marks stop
// until the next change.
func (s *store) markChanges() {
	s.marking = !s.marked
	if s.marking {
		s.mark()
		s.process.after(history.MarkInterval, s.markChanges)
	}
}

// mergeJournal removes the obsolete lines from a random part of the journal, and sometimes trims the history.
func (s *store) mergeJournal() {
	sim := s.process.machine
	j := &s.journal
	// Every change schedules a mark. So if a mark is neither up to date nor scheduled, the store has not been able to
	// mark yet, as after a start or a refill of its disk.
	if !s.marked && !s.marking {
		s.mark()
	}

	if !sim.chance(sim.params.merges) || !s.mark() {
		return
	}
	j.merges = append(j.merges, j.marks[len(j.marks)-1].Time)
	j.synced = len(j.marks)

	// The merge covers the lines from the index from to the end. Walk backwards, so that hidden holds the keys that
	// have a later line, which makes an earlier record obsolete.
	//
	// A key may also have been removed without a tombstone. Its last line is then not Known, or it has no current
	// record. Such lines are removed only by a merge that begins at the first line. Otherwise an earlier line of the
	// key would count again.
	from := pick(sim.Simulation, 0, sim.IntN(len(j.lines)+1))
	hidden := map[string]bool{}
	for i := len(j.lines) - 1; i >= from; i-- {
		l := &j.lines[i]
		_, current := s.records[string(l.Key)]
		overwritten := hidden[string(l.Key)] && l.Known()
		dropped := from == 0 && (!current || !l.Known())
		if overwritten || dropped {
			l.removedBy = cmp.Or(l.removedBy, len(j.merges))
		}
		hidden[string(l.Key)] = true
	}

	s.mark()
	if sim.chance(sim.params.trims) {
		j.trimmed += 1 + sim.IntN(len(j.merges)-j.trimmed)
	}
}

var errNoHistory = errors.New("no history")

// query answers a scan in one page.
func (j *journal) query(q history.Query) (page history.Page, err error) {
	// Skip the marks that have been trimmed.
	oldest := slices.IndexFunc(j.marks, func(m mark) bool { return m.merges >= j.trimmed })
	if oldest < 0 {
		return page, errNoHistory
	}
	marks := j.marks[oldest:]
	page.Since = marks[0].Time
	if j.trimmed > 0 {
		// The last trimmed merge has removed lines for good. Computing a past state needs the lines of the preceding
		// Window, so the history is usable only from one Window after that merge.
		page.Since = max(page.Since, j.merges[j.trimmed-1]+history.Window.Milliseconds())
	}

	// Keep the marks that cover the requested period, and one on either side.
	for len(marks) > 1 && marks[1].Time <= q.From {
		marks = marks[1:]
	}
	// Drop the last mark while the interval that it closes begins after q.To. The earliest times of marks can step
	// back, so an interval begins at the lower one of its two marks.
	for n := len(marks); n > 1 && min(marks[n-2].Earliest(), marks[n-1].Earliest()) > q.To; n-- {
		marks = marks[:n-1]
	}

	var view int
	view, page.Cuts = j.viewAfter(marks[0].merges)

	// Each line gets the interval between the two marks around it.
	var previous mark
	for _, m := range marks {
		interval := previous.Until(m.Stamp)
		page.Maps = append(page.Maps, history.Layout{Interval: interval, Maps: m.maps})
		for i, l := range j.lines[previous.end:m.end] {
			wantedIntent := q.Intents && l.IsIntent()
			selected := bytes.HasPrefix(l.Key, q.Prefix) || wantedIntent
			inView := l.removedBy == 0 || l.removedBy > view
			// A real scan may return the first lines of a key that is cut, if that happens between two of its pages. To
			// simulate that, the first quarter of the journal ignores the cuts.
			isCut := page.Cuts.Has(l.Key) && previous.end+i >= len(j.lines)/4
			if selected && inView && !isCut {
				page.Lines = append(page.Lines, history.Line{Record: l.Record, Interval: interval, Size: len(l.Value)})
			}
		}
		previous = m
	}
	return page, nil
}

// logJournal writes the machine's history to the trace.
func (m *machine) logJournal() {
	page, _ := m.disk.journal.query(history.Query{To: math.MaxInt64})
	for _, l := range page.Lines {
		m.log(m.name, "stored %s between %d and %d ms: %v %q", l.Key, max(0, l.Earliest-startMS), l.Latest-startMS,
			l.Version, l.Value)
	}
}
