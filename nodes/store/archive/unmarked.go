package archive

import (
	"bytes"
	"cmp"
	"encoding/json"
	"slices"

	"dht/nodes/store/segment"
)

const (
	unmarkedName     = "unmarked"
	maxUnmarkedBytes = 8 << 20 // bounds the file on a node that cannot write marks
)

// unmarkedLog is a file that saves who wrote the newest lines of the journal. Authors are normally saved by the next
// [mark], a periodic note of where the journal ended. A process that is killed before that mark would lose them.
//
// Lines are appended to the journal in batches. If a command such as dht load has written a line of a batch, the file
// first gets an entry with the batch's authors. Batches that only other programs have written get none, so their
// authors may be lost in a kill. The file is never synced.
//
// Authors are stored as [runs]. A run is an author and the place at which its lines begin; it ends at the next run.
type unmarkedLog struct {
	file segment.File // nil if there is none
	size int64        // after a mark, [Archive.forgetRuns] sets it to 0, so that new entries overwrite the file
	last batchEnd     // of the newest entry; a mark leaves it unchanged
}

// batchEnd identifies a batch, so that a later process can tell whether it has reached the journal.
type batchEnd struct {
	place
	TailSum uint32 `json:"tail"` // the checksum of the batch's last bytes; see sumTail
}

// unmarkedEntry has the authors of the lines up to the end of a batch.
type unmarkedEntry struct {
	batchEnd
	authors
}

// saveUnmarked adds an entry for a batch that is about to be appended. Its authors are the pending ones from index
// firstRun on. The caller holds marker.mu.
func (a *Archive) saveUnmarked(batch batchEnd, firstRun int) {
	m := &a.marker
	log := &m.unmarked
	// Since is 0 while there is no history.
	if a.Status().Since == 0 || log.size > maxUnmarkedBytes {
		return
	}

	if log.file == nil {
		// Owned fails if the path no longer leads to the journal's directory. The file must not be created elsewhere.
		if a.o.Owned() != nil {
			return
		}
		file, err := a.o.FS.Create(a.path(unmarkedName))
		if err != nil {
			return // the next mark reports a failing disk
		}
		log.file = file
	}

	var text []byte
	if log.size == 0 {
		text = log.firstEntries(batch, m.pendingAuthors)
	} else {
		text = jsonLine(unmarkedEntry{batch, m.pendingAuthors[firstRun:].encode()})
	}

	// If the write fails, the next entry takes its place.
	if _, err := log.file.WriteAt(text, log.size); err == nil {
		log.size += int64(len(text))
		log.last = batch
	}
}

// firstEntries returns the text with which the file starts over after a mark. That is the entry for batch,
// preceded by one for the previous batch if the mark has not covered it. The extra entry matters in this sequence:
//
//  1. A mark is begun, which covers batch A.
//  2. Batch B arrives meanwhile. Its authors are saved only in this file.
//  3. The mark is complete, so the entry for batch C overwrites the file. It repeats the authors of B.
//  4. The process is killed before C reaches the journal, so the next process ignores the entry for C.
//
// To keep the authors of B, an entry for B precedes the one for C. Here batch is the end of C, and log.last that of B.
// pending has the runs of B and C, because the mark has saved those of A.
func (log *unmarkedLog) firstEntries(batch batchEnd, pending runs) (text []byte) {
	if carried := pending.before(log.last.place); len(carried) > 0 {
		text = jsonLine(unmarkedEntry{log.last, carried.encode()})
	}
	return append(text, jsonLine(unmarkedEntry{batch, pending.encode()})...)
}

// removeUnmarked removes the log. The caller holds marker.mu.
func (a *Archive) removeUnmarked() {
	if file := a.marker.unmarked.file; file != nil {
		_ = cmp.Or(file.Close(), a.remove([]string{unmarkedName})) // after a failure, the next start removes it
	}
	a.marker.unmarked = unmarkedLog{}
}

// readUnmarked returns the runs that an earlier process has saved for the batches that the journal has.
func (a *Archive) readUnmarked() (rs runs) {
	text, _ := a.readFile(unmarkedName) // the file may be absent, and each entry has a checksum

	// Keep the entries that are intact, and whose batches have reached the journal.
	byNumber := map[uint32]*segment.Segment{}
	for _, s := range a.o.Segments() {
		byNumber[s.Number] = s
	}
	var entries []unmarkedEntry
	for line := range bytes.Lines(text) {
		var e unmarkedEntry
		if _, err := segment.Checked(line[:len(line)-1]); err != nil || json.Unmarshal(line, &e) != nil {
			continue
		}
		if s := byNumber[e.Segment]; s != nil && sumTail(s, e.Offset) == e.TailSum {
			entries = append(entries, e)
		}
	}

	// The file is overwritten from its start, so older entries may follow newer ones.
	slices.SortFunc(entries, func(a, b unmarkedEntry) int {
		return cmp.Or(cmp.Compare(a.Segment, b.Segment), cmp.Compare(a.Offset, b.Offset))
	})

	// Entries overlap, so each run replaces those that begin at or after it. A run without an author then begins at the
	// end of the entry's batch.
	for _, e := range entries {
		for _, r := range e.decode() {
			rs = rs.before(r.place).with(r.place, r.author)
		}
		rs = rs.with(e.place, "")
	}
	return rs
}
