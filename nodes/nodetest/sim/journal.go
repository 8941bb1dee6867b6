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

// This file simulates the history that a node keeps for undo, so that past.go can compute past states from it. The real
// code is package archive; see docs/design/history.md.
//
// Each stored record is a line of the journal. A line has no time of its own. Instead the node regularly writes a mark,
// which notes where the journal ends at that time. So a line was stored between the times of the two marks around it. A
// scan reads the lines of some period.
//
// Three things remove lines:
//
//   - A merge removes obsolete lines from the journal, but history keeps them. A scan that begins before the merge
//     still sees those lines, and a scan that begins after it does not.
//   - A trim discards the history up to some merge. No scan can begin there any more.
//   - A fold saves space by rewriting a stretch of old history without some keys, which are called its cuts.
//
// The simulation never deletes a line. It numbers the merges from 1, notes in each line which merge removed it, and
// filters the lines during a scan. The merges divide history into generations: generation g is the period in which
// exactly g merges have happened. Trims and folds apply to whole generations.

// journal simulates the lines and marks on a disk that keeps history.
type journal struct {
	lines   []journalLine
	marks   []mark
	synced  int     // number of marks that survive a power failure
	merges  []int64 // the time of each
	trimmed int     // the oldest generation that has not been trimmed
	folds   []fold  // the oldest first
}

// fold is a stretch of consecutive generations that has been rewritten without the keys in cuts.
type fold struct {
	from, to int // the generations g with from <= g < to
	cuts     history.Cuts
}

// fold covers a random number of the oldest remaining generations with folds. Nodes choose independently, so their cuts
// differ.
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

// viewFrom returns what a scan sees if it begins in the generation start. It sees the journal as it was in the
// generation view, and all later lines, except for the keys in cuts.
//
// Normally view equals start. But a real fold replaces its generations by one file, which acts as the first of them.
// So for a scan that begins inside a fold, view is the fold's first generation.
//
// The scan lacks the cuts of every fold that ends after the scan begins, even if the scan stops before that fold. A
// removed line is filed in the generation that its merge ends, so a later fold may have held an old line's only copy.
func (j *journal) viewFrom(start int) (view int, cuts history.Cuts) {
	view = start
	for _, f := range j.folds {
		if start < f.to {
			view = min(view, f.from)
			cuts = append(cuts, f.cuts...)
		}
	}
	return view, cuts
}

type journalLine struct {
	events.Record
	goneFrom int // the first generation whose journal lacks the line; 0 while it is current
}

// mark records where the journal ended at one time. end is the number of lines then, and maps are the
// cluster maps in use. readings are the clock readings since the previous mark; see truetime.go.
type mark struct {
	history.Stamp
	end, generation int
	maps            []events.Cluster
	readings        []history.ClockReading
}

// mark records where the journal ends now. It reports false if the run keeps no history, or if the node cannot mark
// yet: it is still refilling an empty disk from the other nodes, or the expiry clock, which dates the marks, has not
// started.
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
	s.markIsCurrent = true
	return true
}

// beforeChange is called before the journal or the maps change. It makes sure that the change lies between two marks.
// If no mark is scheduled, the store has been idle, so it marks now and schedules the mark after the change.
func (s *store) beforeChange() {
	if !s.markScheduled && s.mark() {
		s.markScheduled = true
		s.process.after(history.FirstMark, s.markChanges)
	}
	s.markIsCurrent = false
}

// markChanges marks and schedules itself again if something has changed since the last mark. Otherwise the marks stop
// until the next change.
func (s *store) markChanges() {
	s.markScheduled = !s.markIsCurrent
	if s.markScheduled {
		s.mark()
		s.process.after(history.MarkInterval, s.markChanges)
	}
}

// mergeJournal is called with each heartbeat. It sometimes merges a random part of the journal, and after a merge it
// sometimes trims the history.
func (s *store) mergeJournal() {
	sim := s.process.machine
	j := &s.journal
	// Catch up on a missing mark, whether or not a merge follows. The last mark can be out of date with none scheduled
	// only if this process has not marked yet, as after a start or a refill of its disk.
	if !s.markIsCurrent && !s.markScheduled {
		s.mark()
	}

	// A merge lies between two marks. The first one ends the old generation, and gives the merge its time.
	if !sim.chance(sim.params.merges) || !s.mark() {
		return
	}
	j.merges = append(j.merges, j.marks[len(j.marks)-1].Time)
	j.synced = len(j.marks)

	// The merge covers the lines from the index from to the end. It walks backwards, so that hidden holds the keys that
	// have a later line. It removes two kinds of lines:
	//
	//   - overwritten: a record whose key has a later line.
	//   - dropped: a drop line, or any line of a key that the store no longer has. A drop line has no version, so Known
	//     is false. It says that the node has removed the key without leaving a tombstone.
	//
	// Only a merge of the whole journal removes the second kind. After a partial merge, a line of the key before from
	// could become its last line, and the key would return.
	from := pick(sim.Simulation, 0, sim.IntN(len(j.lines)+1))
	hidden := map[string]bool{}
	for i := len(j.lines) - 1; i >= from; i-- {
		l := &j.lines[i]
		_, current := s.records[string(l.Key)]
		overwritten := hidden[string(l.Key)] && l.Known()
		dropped := from == 0 && (!current || !l.Known())
		if overwritten || dropped {
			l.goneFrom = cmp.Or(l.goneFrom, len(j.merges))
		}
		hidden[string(l.Key)] = true
	}

	// The second mark begins the new generation. So a mark remains even if the trim discards all earlier generations.
	s.mark()
	if sim.chance(sim.params.trims) {
		j.trimmed += 1 + sim.IntN(len(j.merges)-j.trimmed)
	}
}

var errNoHistory = errors.New("no history")

// query answers a scan in one page. It fails if no mark is left.
func (j *journal) query(q history.Query) (page history.Page, err error) {
	// Skip the marks of the generations that have been trimmed.
	oldest := slices.IndexFunc(j.marks, func(m mark) bool { return m.generation >= j.trimmed })
	if oldest < 0 {
		return page, errNoHistory
	}
	marks := j.marks[oldest:]
	page.Since = marks[0].Time
	if j.trimmed > 0 {
		// The last trimmed merge has removed lines for good. Nodes mark independently, so a past state needs a margin
		// of one Window before its time.
		page.Since = max(page.Since, j.merges[j.trimmed-1]+history.Window.Milliseconds())
	}

	marks = covering(marks, q)
	var view int
	view, page.Cuts = j.viewFrom(marks[0].generation)

	// Return the lines up to the last mark, each with the interval between the two marks around it. The lines before
	// the first mark are included, because they hold the values that the keys had when the period began.
	var previous mark
	for _, m := range marks {
		interval := previous.Until(m.Stamp)
		page.Maps = append(page.Maps, history.Layout{Interval: interval, Maps: m.maps})
		for i, l := range j.lines[previous.end:m.end] {
			wantedIntent := q.Intents && l.IsIntent()
			selected := bytes.HasPrefix(l.Key, q.Prefix) || wantedIntent
			inView := l.goneFrom == 0 || l.goneFrom > view
			// A real node may fold between two pages of a scan, and has then already returned some lines of a key that
			// is now cut. To simulate that, the first quarter of the journal ignores the cuts.
			isCut := page.Cuts.Has(l.Key) && previous.end+i >= len(j.lines)/4
			if selected && inView && !isCut {
				page.Lines = append(page.Lines, history.Line{Record: l.Record, Interval: interval, Size: len(l.Value)})
			}
		}
		previous = m
	}
	return page, nil
}

// covering returns the marks within the period of q, and one on either side.
func covering(marks []mark, q history.Query) []mark {
	for len(marks) > 1 && marks[1].Time <= q.From {
		marks = marks[1:]
	}

	// Drop the last mark while the interval that it closes begins after the period. Earliest is a mark's time on the
	// slowest clock that the node knows, and can step back, so the interval begins at the lower one of its two marks.
	for n := len(marks); n > 1 && min(marks[n-2].Earliest(), marks[n-1].Earliest()) > q.To; n-- {
		marks = marks[:n-1]
	}
	return marks
}

// logJournal writes the machine's history to the trace.
func (m *machine) logJournal() {
	page, _ := m.disk.journal.query(history.Query{To: math.MaxInt64})
	for _, l := range page.Lines {
		m.log(m.name, "stored %s between %d and %d ms: %v %q", l.Key, max(0, l.Earliest-startMS), l.Latest-startMS,
			l.Version, l.Value)
	}
}
